/** Two rules for `broker/`: features own their metrics and warnings, and transports only translate. */
import { BROKER_LAYERS, targetOf } from './import-rules.ts'
import { type Finding, isNode, type Source, type SyntaxNode } from './source.ts'

const FEATURE_TABLE = 'broker/monitoring/features.ts'
const FEATURE_MONITORING = /^broker\/(?!transport\/|node\/).+\/monitoring\.ts$/

/** The fields of `Broker` that hold the state of a feature. */
const FEATURES =
  'archive|backlogs|exchanges|groups|mirrors|queues|registry|routes|schedules|shares|transactions|webhooks|workflows|jobOutput'

/** The files that report on the node as a whole. */
const NODE_MONITORING = /^broker\/monitoring\/(node-metrics|protocol-metrics|background-tasks|operations\/(metrics|(\w+-)?health))\.ts$/

/** The tables that list all features. */
const TABLES = [FEATURE_TABLE, 'broker/monitoring/count-limits.ts']

export function checkMonitoring(source: Source): Finding[] {
  const { path } = source
  if (!/^broker\/(?!telemetry\/)/.test(path) || FEATURE_MONITORING.test(path) || TABLES.includes(path)) return []
  const advice = "declare metrics and warnings in the feature's monitoring.ts"
  if (NODE_MONITORING.test(path))
    return [
      ...inImports(source, (to) => isInLayers(to, 'coordinator', 'archive') && `imports the feature file ${to}: ${advice}`),
      ...inNodes(source, (node) => accessesOf(node).some(isFeatureAccess) && `reads the state of a feature: ${advice}`),
    ]
  return [
    ...inImports(source, (to) => /^(broker\/telemetry\/|prom-client)/.test(to) && `imports ${to}: ${advice}`),
    ...inNodes(source, (node) => /^tidemark_|# (HELP|TYPE) /.test(textOf(node)) && `defines a metric: ${advice}`),
    ...inNodes(source, (node) => /^broker\/(transport|monitoring|node)\//.test(path) && isWarning(node) && `defines a warning: ${advice}`),
  ]
}

/** A `monitoring.ts` that the table does not load would silently report nothing. */
export function checkMonitoringIsListed(sources: readonly Source[]): Finding[] {
  const imports = sources.find(({ path }) => path === FEATURE_TABLE)?.imports ?? []
  const listed = imports.filter(({ isTypeOnly }) => !isTypeOnly).map(({ specifier }) => targetOf(FEATURE_TABLE, specifier))
  return sources
    .filter(({ path }) => FEATURE_MONITORING.test(path) && !listed.includes(path))
    .map(({ path }) => ({ path, line: 1, message: `is never loaded: add it to FEATURES in ${FEATURE_TABLE}` }))
}

/** The functions and classes outside `operations/` that a transport may import, by reason. Types and constants are always allowed. */
export const TRANSPORT_IMPORTS: Readonly<Record<string, string>> = {
  'convert or classify values': `abortedForKafka frameIn headersWhenMoved isFinal partitionKey partitionOf selectionOf toParticipantSets
    topicIdOf writeAssignment writeSubscription`,
  'are errors': 'invalidRecordError RegistryError sourceError StaleConnectionError',
  'hold the state of one request or connection': `DecodingFilter FetchSession FilteredReader FirstBatches freeRead LeaderSessions
    TopicPatterns TopicReader TopicWriter`,
  'only read': 'featureWarnings groupConfigOf logRangeOf lookUpPositions',
  'run a row of the method tables': 'runMethod',
}

/** The transport files that may access the state of a feature, each with the reason. */
export const STATE_USERS: Readonly<Record<string, string>> = {
  'broker/transport/grpc/services/work-calls.ts': 'ends the leases of a worker that has disconnected',
  'broker/transport/kafka/connection-login.ts': 'reports failed SASL exchanges',
  'broker/transport/kafka/sasl.ts': 'passes the steps of a SASL exchange on',
  'broker/transport/kafka/handlers/fetch.ts': "reads the epoch for Kafka's divergence fields",
  'broker/transport/kafka/handlers/produce.ts': "waits for a partition's memory budget, and reads its settings for error details",
  'broker/transport/kafka/handlers/share-records.ts': "keeps Kafka's share sessions",
}

const ALLOWED_NAMES = new Set(Object.values(TRANSPORT_IMPORTS).flatMap((names) => names.split(/\s+/)))

/** The files that one protocol may import from another. HTTP and direct streams also serve the gRPC methods. */
const PLUMBING =
  /^broker\/transport\/(tls\/|grpc\/status\.ts|http\/(exchange|json|long-request|origins|record-output|request-body|status)\.ts)/

export function checkTransport(source: Source): Finding[] {
  const { path } = source
  if (!path.startsWith('broker/transport/')) return []
  const advice = "transports only translate, so call a function in the feature's operations/"
  const internals = source.imports.flatMap(({ specifier, valueNames, line }) => {
    const to = targetOf(path, specifier)
    const isInternal = to.startsWith('log/') || to.startsWith('broker/membership/') || isInLayers(to, 'partitions', 'monitoring')
    const names = valueNames.filter((name) => !ALLOWED_NAMES.has(name) && !/^[A-Z_\d]+$/.test(name))
    if (!isInternal || to.includes('/operations/') || names.length === 0) return []
    return [{ path, line, message: `imports ${names.join(', ')} from ${to}: ${advice}` }]
  })
  return [
    ...internals,
    ...inImports(source, (to) => isOtherProtocol(path, to) && `imports ${to}, a handler of another protocol: ${advice}`),
    ...inNodes(source, (node) => !(path in STATE_USERS) && accessesState(node) && `accesses the state of the node: ${advice}`),
  ]
}

export function accessesState(node: SyntaxNode): boolean {
  const state = new RegExp(`^(broker\\.(controller|partitions|${FEATURES})|guard\\.logins|\\w+\\.coordinator)$`)
  return accessesOf(node).some((access) => state.test(access))
}

function isFeatureAccess(access: string): boolean {
  return new RegExp(`\\.(${FEATURES})$`).test(access)
}

function isOtherProtocol(path: string, to: string): boolean {
  const [own, other] = [path, to].map((file) => /^broker\/transport\/(\w+)\//.exec(file)?.[1])
  if (own === undefined || other === undefined || own === other || PLUMBING.test(to)) return false
  return !(other === 'grpc' && ['http', 'direct'].includes(own)) && !(own === 'http' && to.endsWith('/sqs/api.ts'))
}

function isInLayers(path: string, lowest: string, highest: string): boolean {
  const layers = BROKER_LAYERS.slice(BROKER_LAYERS.indexOf(lowest), BROKER_LAYERS.indexOf(highest) + 1)
  return layers.some((layer) => path.startsWith(`broker/${layer}/`))
}

/** Returns `a.b` for `x.a.b`, `const { b } = a`, `{ a: { b } }` and the parameter `{ b }: A`. An unnamed object is empty, as in `.b`. */
function accessesOf(node: SyntaxNode): string[] {
  const of = (owner: string, pattern: unknown): string[] =>
    propertiesOf(pattern, 'ObjectPattern').map(({ key }) => `${owner}.${nameOf(key)}`)
  if (node.type === 'MemberExpression') return [`${nameOf(node.object)}.${nameOf(node)}`]
  if (node.type === 'VariableDeclarator') return of(nameOf(node.init), node.id)
  if (node.type === 'Property') return of(nameOf(node.key), node.value)
  return node.type === 'ObjectPattern' ? of(nameOf(node.typeAnnotation).toLowerCase(), node) : []
}

function nameOf(node: unknown): string {
  if (!isNode(node)) return ''
  return typeof node.name === 'string' ? node.name : nameOf(node.property ?? node.typeName ?? node.typeAnnotation)
}

function propertiesOf(node: unknown, type: string): SyntaxNode[] {
  return isNode(node) && node.type === type && Array.isArray(node.properties) ? node.properties.filter(isNode) : []
}

/** Recognizes `{ code: 'SOME_CODE', message }`. The HTTP server reports `NOT_SERVING` itself until the broker exists. */
function isWarning(node: SyntaxNode): boolean {
  const fields = new Map(propertiesOf(node, 'ObjectExpression').map(({ key, value }) => [nameOf(key), textOf(value)]))
  return fields.size === 2 && fields.has('message') && /^(?!NOT_SERVING$)[A-Z_]+$/.test(fields.get('code') ?? '')
}

/** The text of a string literal or of a part of a template. Empty for other nodes. */
function textOf(node: unknown): string {
  if (!isNode(node)) return ''
  if (node.type === 'TemplateElement') return (node.value as { readonly raw: string }).raw
  return typeof node.value === 'string' ? node.value : ''
}

function inImports({ path, imports }: Source, objection: (to: string) => string | false): Finding[] {
  return imports.flatMap(({ specifier, line }) => {
    const message = objection(targetOf(path, specifier))
    return message === false ? [] : [{ path, line, message }]
  })
}

function inNodes({ path, nodes, lineAt }: Source, objection: (node: SyntaxNode) => string | false): Finding[] {
  return nodes.flatMap((node) => {
    const message = objection(node)
    return message === false ? [] : [{ path, line: lineAt(node.start), message }]
  })
}
