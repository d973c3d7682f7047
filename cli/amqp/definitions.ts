/** Reads RabbitMQ's definitions file. It reads only the names of entries that can hold credentials. Pure. */
import { formatProblem } from '../../client/admin/declarative/errors.ts'
import { Field, isMapping } from '../../client/admin/declarative/field.ts'
import type { AmqpQueueSpec, AmqpTopology } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { APPLY_TO, compilePattern, type Policy } from './policies.ts'
import { inVhost } from './titles.ts'

export interface Definitions extends Omit<AmqpTopology, 'queues'> {
  readonly queues: readonly (Required<AmqpQueueSpec> & { readonly kind: 'queue' })[]
  readonly policies: readonly Policy[]
  /** Describes the entries that have no equivalent. */
  readonly omitted: readonly string[]
}

/** Returns the selected entries of a section, each with its virtual host. */
type Sections = (name: string) => (readonly [entry: Field, vhost: string])[]

const SECTIONS = 'exchanges queues bindings policies parameters global_parameters users permissions topic_permissions vhosts'.split(' ')
const PROBLEMS_MAX = 5

export function readDefinitions(json: unknown, fileName: string, selected: string | undefined): Definitions {
  const root = new Field(json)
  if (!SECTIONS.some((name) => root.get(name).isSet))
    throw new TidemarkError('USAGE', `${fileName} is not a definitions file of RabbitMQ: it has no exchanges, queues or bindings`)
  const vhosts = new Set<string>()
  const entries: Sections = (name) =>
    root
      .get(name)
      .items()
      .flatMap((entry) => {
        const vhost = entry.get('vhost').text() ?? selected ?? entry.fail('it names no virtual host, so pass --vhost') ?? ''
        vhosts.add(vhost)
        return vhost === (selected ?? vhost) ? [[entry, vhost] as const] : []
      })
  const definitions = { ...readTopology(root, entries), policies: readPolicies(entries), omitted: [...omissions(root, entries)] }
  if (selected !== undefined && vhosts.size > 0 && !vhosts.has(selected)) root.fail(`its virtual hosts are ${[...vhosts].join(', ')}`)
  if (root.problems.length === 0) return definitions
  throw new TidemarkError('USAGE', `${fileName} cannot be imported: ${root.problems.slice(0, PROBLEMS_MAX).map(formatProblem).join('; ')}`)
}

function readTopology(root: Field, entries: Sections): Omit<Definitions, 'policies' | 'omitted'> {
  const defaultTypeOf = (vhost: Field) => vhost.get('metadata').get('default_queue_type').value ?? vhost.get('default_queue_type').value
  const defaultTypes = new Map(
    root
      .get('vhosts')
      .items()
      .map((vhost) => [text(vhost, 'name'), defaultTypeOf(vhost)]),
  )
  const common = (entry: Field, vhost: string) => ({
    vhost,
    name: text(entry, 'name'),
    durable: entry.get('durable').boolean() ?? true,
    autoDelete: entry.get('auto_delete').boolean() ?? false,
    arguments: table(entry.get('arguments')),
  })
  return {
    exchanges: entries('exchanges').map(([entry, vhost]) => ({
      kind: 'exchange',
      ...common(entry, vhost),
      type: text(entry, 'type'),
      internal: entry.get('internal').boolean() ?? false,
    })),
    queues: entries('queues').map(([entry, vhost]) => {
      const queue = common(entry, vhost)
      const types = [queue.arguments['x-queue-type'], entry.get('type').text(), queue.autoDelete ? undefined : defaultTypes.get(vhost)]
      const type = types.find((one) => typeof one === 'string' && one !== 'undefined') ?? 'classic'
      return { kind: 'queue', ...queue, arguments: { ...queue.arguments, 'x-queue-type': type } }
    }),
    bindings: entries('bindings').map(([entry, vhost]) => ({
      kind: 'binding',
      vhost,
      source: text(entry, 'source'),
      destination: text(entry, 'destination'),
      destinationType: entry.get('destination_type').required().choice(['queue', 'exchange']) ?? 'queue',
      routingKey: entry.get('routing_key').text() ?? '',
      arguments: table(entry.get('arguments')),
    })),
  }
}

function readPolicies(entries: Sections): Policy[] {
  return [...entries('policies'), ...entries('parameters').filter(([entry]) => isOperatorPolicy(entry))].map(([entry, vhost]) => {
    const isOperator = isOperatorPolicy(entry)
    const body = isOperator ? entry.get('value') : entry
    const priority = Number(body.get('priority').scalar() ?? 0)
    if (Number.isNaN(priority)) body.get('priority').fail('expected a number')
    return {
      title: inVhost(`${isOperator ? 'operator ' : ''}policy ${text(entry, 'name')}`, vhost),
      vhost,
      isOperator,
      priority,
      pattern: body.get('pattern').attempt(() => compilePattern(text(body, 'pattern'))) ?? /^/,
      applyTo: body.get('apply-to').choice(APPLY_TO) ?? 'all',
      definition: table(body.get('definition').required()),
    }
  })
}

function* omissions(root: Field, entries: Sections): Generator<string> {
  for (const user of root.get('users').items())
    yield `user ${text(user, 'name')}: password hashes and tags cannot be converted; run \`tidemark user create\``
  for (const [entry, vhost] of entries('permissions')) {
    const patterns = ['configure', 'write', 'read'].map((key) => `${key} '${text(entry, key)}'`).join(', ')
    yield `permissions of ${inVhost(text(entry, 'user'), vhost)} (${patterns}): ACLs have no regular expressions; run \`tidemark acl grant\``
  }
  for (const [entry, vhost] of entries('topic_permissions'))
    yield `topic permissions of ${text(entry, 'user')} on ${inVhost(text(entry, 'exchange'), vhost)}: ACLs do not restrict routing keys`
  for (const [entry, vhost] of entries('parameters'))
    if (!isOperatorPolicy(entry)) yield `${text(entry, 'component')} ${inVhost(text(entry, 'name'), vhost)}: not supported`
  for (const name of root
    .get('global_parameters')
    .items()
    .map((entry) => text(entry, 'name')))
    if (!/^(cluster_(name|tags)|internal_cluster_id|imported_definition_hash_value)$/.test(name))
      yield `global parameter ${name}: not supported`
  for (const [name, { value }] of root.entries())
    if (![...SECTIONS, 'metadata'].includes(name) && (isMapping(value) || Array.isArray(value)) && Object.keys(value).length > 0)
      yield `section ${name}: not supported`
}

function isOperatorPolicy(entry: Field): boolean {
  return entry.get('component').value === 'operator_policy'
}

function text(entry: Field, key: string): string {
  return entry.get(key).required().text() ?? ''
}

/** RabbitMQ writes some tables as lists of pairs, and some empty ones as `[]`. */
function table(field: Field): Record<string, unknown> {
  const pairs = Array.isArray(field.value) ? field.items().map((pair) => [text(pair, '0'), pair.get(1)] as const) : field.entries()
  return Object.fromEntries(pairs.map(([name, { value }]) => [name, value]))
}
