/** Banned syntax. Each message names the alternative to use. */
import { type Finding, isNode, type Source, type SyntaxNode } from './source.ts'

/** A banned syntax pattern. `objection` returns the error message for a node, or undefined if the node is allowed. */
interface Ban {
  readonly where: RegExp
  objection(node: SyntaxNode): string | undefined
}

const RUNTIME_MODULES = /^(protocol|log|controller|broker|client)\//
const MODULES_WITH_TYPED_ERRORS = /^(protocol|log|controller|broker|client|testing)\//
const CODE = /^/
/** Files that may use `process`: they read defaults from the environment, like the command line. */
const MAY_USE_PROCESS = new Set(['broker/config/config.ts'])
/** The server files that must read the local wall clock, each with the reason. All others use the cluster time. */
export const LOCAL_CLOCK_USERS: Readonly<Record<string, string>> = {
  'broker/membership/cluster-time.ts': 'compares the local clock with the cluster time',
  'broker/membership/registration.ts': 'reports the local clock to the controller',
  'log/directory/data-dir.ts': 'needs a default for tools that open a data directory without a cluster',
  'log/directory/directory-owner.ts': 'stores when the data directory was created, before the node has joined a cluster',
  'broker/membership/other-cluster.ts': 'computes the age of the data directory from that time',
  'broker/transport/tls/certificates.ts': 'predicts the certificate checks of OpenSSL, which uses the local clock',
  'broker/archive/store/s3-client.ts': 'recognizes a signature that was rejected because of the local clock',
  'controller/peers/peer-channels.ts': 'grpc-js compares deadlines with the local clock',
  'broker/transport/http/connect-calls.ts': 'gives a request the same kind of deadline as grpc-js',
}
/** The hot path: every byte of every batch passes through these files. */
const HOT =
  /^(protocol\/(records\/(batch-header|crc32c)|grpc\/(log-codec|scatter-message))|broker\/records\/operations\/(produce|fetch)|broker\/partitions\/partition|log\/(log-writer|tail-cache))\.ts$/
/** Minimum timeout of `expect.poll`. */
const POLL_TIMEOUT_MIN_MS = 30_000
const NEEDS_DEFAULT_EXPORT = new Set(['vitest.config.ts'])

/** Sources of nondeterminism, and the Runtime member to use instead. */
const BANNED_MEMBERS = new Map(
  Object.entries({
    'Date.now': 'clock.now of the Runtime',
    'Math.random': 'random.float of the Runtime',
    'performance.now': 'clock.monotonic of the Runtime',
    'crypto.randomUUID': 'random.bytes of the Runtime',
    'crypto.getRandomValues': 'random.bytes of the Runtime',
  }),
)
const BANNED_TIMERS = new Map(
  Object.entries({
    setTimeout: 'timers.after of the Runtime',
    setInterval: 'timers.every of the Runtime',
    setImmediate: 'timers.nextTurn of the Runtime',
  }),
)

const BANS: readonly Ban[] = [
  {
    where: RUNTIME_MODULES,
    objection(node) {
      const name = node.type === 'MemberExpression' ? memberName(node) : undefined
      const instead = name === undefined ? undefined : BANNED_MEMBERS.get(name)
      return instead === undefined ? undefined : `${name}: use ${instead}`
    },
  },
  {
    where: RUNTIME_MODULES,
    objection(node) {
      const name = valuesOf(node)
        .map(nameOf)
        .find((one) => one !== undefined && BANNED_TIMERS.has(one))
      return name === undefined ? undefined : `${name}: use ${BANNED_TIMERS.get(name)}`
    },
  },
  {
    where: RUNTIME_MODULES,
    objection: (node) =>
      node.type === 'NewExpression' && isNode(node.callee) && nameOf(node.callee) === 'Date' && isEmpty(node.arguments)
        ? 'new Date(): use clock.now of the Runtime'
        : undefined,
  },
  {
    where: RUNTIME_MODULES,
    objection(node) {
      const name = node.type === 'MemberExpression' ? memberName(node) : undefined
      return name?.startsWith('process.')
        ? `${name}: only the composition roots may access the process; pass the value as a parameter`
        : undefined
    },
  },
  {
    where: /^(log|controller|broker)\//,
    objection: (node) =>
      readsLocalClock(node)
        ? "local wall clock: one node's clock can be wrong; use ClusterTime, or clock.monotonic for a duration"
        : undefined,
  },
  {
    // node-lifecycle.ts is exempt: it calls `AbortSignal.any` only once per node, so the leak does not accumulate.
    where: /^(?!broker\/node\/node-lifecycle\.ts)(protocol|log|controller|broker|client)\//,
    objection: (node) =>
      node.type === 'MemberExpression' && memberName(node) === 'AbortSignal.any'
        ? 'AbortSignal.any leaks on a long-lived signal: use linkAbort or withAnySignal'
        : undefined,
  },
  {
    where: MODULES_WITH_TYPED_ERRORS,
    objection(node) {
      const thrown = node.type === 'ThrowStatement' && isNode(node.argument) ? node.argument : undefined
      const name = thrown?.type === 'NewExpression' && isNode(thrown.callee) ? nameOf(thrown.callee) : undefined
      return /^(Type)?Error$/.test(name ?? '')
        ? `throw new ${name}: throw a TidemarkError with a code, or use invariant() for a programming error`
        : undefined
    },
  },
  {
    where: /^(?!runtime\/identity\.ts)(runtime|protocol|log|controller|broker|client|testing)\//,
    objection(node) {
      const name = node.operator === 'instanceof' && isNode(node.right) ? nameOf(node.right) : undefined
      return /^(Error|Uint8Array|ArrayBuffer|Date|Map|Set|RegExp)$/.test(name ?? '')
        ? `instanceof ${name} fails across realms, as under Jest: use is${name} of ${name === 'Error' ? 'runtime/identity.ts' : 'node:util/types'}`
        : undefined
    },
  },
  {
    where: HOT,
    objection(node) {
      const name = node.type === 'CallExpression' && isNode(node.callee) ? nameOf(node.callee) : undefined
      return name === 'Buffer.concat' || name === 'JSON.parse'
        ? `${name} is too slow for code that handles every batch: pass the buffers on unchanged`
        : undefined
    },
  },
  {
    where: CODE,
    objection: (node) => (node.type === 'TSEnumDeclaration' ? 'enum: use an `as const` object, which survives type stripping' : undefined),
  },
  {
    where: CODE,
    objection: (node) => (node.type === 'TSAnyKeyword' ? 'any: use a specific type, or `unknown` with a type check' : undefined),
  },
  {
    where: CODE,
    objection: (node) =>
      node.type === 'ExportDefaultDeclaration'
        ? 'default export: use a named export, so that every importer uses the same name'
        : undefined,
  },
  {
    where: /^test\//,
    objection(node) {
      const name = node.type === 'MemberExpression' ? memberName(node) : undefined
      if (/^(it|test|describe)\.only$/.test(name ?? '')) return `${name}: remove .only, which disables every other test`
      if (/^(it|test|describe)\.(skip|todo|fails)$/.test(name ?? ''))
        return `${name}: skip inside the test with a reason, as in context.skip('needs root')`
      return undefined
    },
  },
  {
    where: /^test\//,
    objection: (node) =>
      node.type === 'CallExpression' &&
      isNode(node.callee) &&
      memberName(node.callee) === 'expect.poll' &&
      timeoutOf(Array.isArray(node.arguments) ? node.arguments[1] : undefined) < POLL_TIMEOUT_MIN_MS
        ? `expect.poll: this timeout is too short for a busy machine; omit it, or use at least ${POLL_TIMEOUT_MIN_MS / 1000} s`
        : undefined,
  },
]

/** Recognizes `clock.now` in any object, `{ now } = clock`, and `ownTime`, which wraps the local clock. */
export function readsLocalClock(node: SyntaxNode): boolean {
  const lastName = (value: unknown): string => (isNode(value) ? String((isNode(value.property) ? value.property : value).name) : '')
  if (node.type === 'CallExpression') return lastName(node.callee) === 'ownTime'
  if (node.type === 'MemberExpression') return lastName(node) === 'now' && /clock$/i.test(lastName(node.object))
  const [source, pattern] = node.type === 'Property' ? [node.key, node.value] : [node.init, node.id]
  const properties = isNode(pattern) && pattern.type === 'ObjectPattern' && Array.isArray(pattern.properties) ? pattern.properties : []
  return /clock$/i.test(lastName(source)) && properties.some((one) => isNode(one) && lastName(one.key) === 'now')
}

/** Returns the literal `timeout` option of a call, or Infinity if there is none. */
function timeoutOf(options: unknown): number {
  const properties = isNode(options) && options.type === 'ObjectExpression' && Array.isArray(options.properties) ? options.properties : []
  const timeout = properties.find((one) => isNode(one) && isNode(one.key) && one.key.name === 'timeout')
  const value = isNode(timeout) && isNode(timeout.value) ? timeout.value.value : undefined
  return typeof value === 'number' ? value : Number.POSITIVE_INFINITY
}

export function checkCode(source: Source): Finding[] {
  const bans = BANS.filter((ban) => ban.where.test(source.path))
  return source.nodes.flatMap((node) =>
    bans.flatMap((ban) => {
      const message = ban.objection(node)
      if (message === undefined || isExcepted(source.path, message)) return []
      return [{ path: source.path, line: source.lineAt(node.start), message }]
    }),
  )
}

function isExcepted(path: string, message: string): boolean {
  return (
    (NEEDS_DEFAULT_EXPORT.has(path) && message.startsWith('default export')) ||
    (path in LOCAL_CLOCK_USERS && message.startsWith('local wall clock')) ||
    (MAY_USE_PROCESS.has(path) && message.startsWith('process.'))
  )
}

/** Reports comments that suppress type errors, and to-do notes without an issue number. */
export function checkComments(source: Source): Finding[] {
  return source.comments.flatMap(({ text, line }) => {
    const message = /@ts-(ignore|nocheck)\b/.test(text)
      ? '@ts-ignore: fix the type error instead of suppressing it'
      : /\b(TODO|FIXME|XXX)\b(?!\(#\d+\))/.test(text)
        ? 'TODO without an issue: add the issue number, as in TODO(#12), or do the work now'
        : undefined
    return message === undefined ? [] : [{ path: source.path, line, message }]
  })
}

/** The maximum length of a function. Longer functions are hard to read as a sequence of steps. */
export const FUNCTION_LINES_MAX = 70

export function checkFunctions(source: Source): Finding[] {
  if (source.path.startsWith('test/')) return []
  return source.nodes
    .filter((node) => /^(FunctionDeclaration|FunctionExpression|ArrowFunctionExpression)$/.test(node.type))
    .map((node) => ({ line: source.lineAt(node.start), lines: source.lineAt(node.end) - source.lineAt(node.start) + 1 }))
    .filter(({ lines }) => lines > FUNCTION_LINES_MAX)
    .map(({ line, lines }) => ({
      path: source.path,
      line,
      message: `a function of ${lines} lines exceeds the limit of ${FUNCTION_LINES_MAX}: extract some steps into separate functions`,
    }))
}

/** The expressions that a syntax node calls, passes as arguments or stores. A banned function is reported in each of these positions. */
function valuesOf(node: SyntaxNode): SyntaxNode[] {
  const values = {
    CallExpression: [node.callee, node.arguments],
    VariableDeclarator: [node.init],
    AssignmentExpression: [node.right],
    Property: [node.value],
  }[node.type]
  return (values ?? []).flat().filter(isNode)
}

/** Returns the name of an identifier (`a`) or of a chain of plain member accesses (`a.b`). Undefined for other syntax nodes. */
function nameOf(node: SyntaxNode): string | undefined {
  return node.type === 'Identifier' ? String(node.name) : node.type === 'MemberExpression' ? memberName(node) : undefined
}

function memberName(node: SyntaxNode): string | undefined {
  if (node.computed === true || !isNode(node.object) || !isNode(node.property)) return undefined
  const object = nameOf(node.object)
  return object === undefined ? undefined : `${object}.${String(node.property.name)}`.replace(/^globalThis\./, '')
}

function isEmpty(list: unknown): boolean {
  return Array.isArray(list) && list.length === 0
}
