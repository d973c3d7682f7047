/** The allowed dependencies, as drawn in docs/internals/architecture.md. Type-only and dynamic imports follow the same rules. */
import { posix } from 'node:path'
import type { Finding, Import, Source } from './source.ts'

/** The import rules of one module, which is a top-level directory. */
interface Module {
  /** The other modules that this module may import. */
  readonly modules: readonly string[]
  /** The npm packages that this module may import. `*` allows all. */
  readonly packages: readonly string[]
}

export const MODULES: Readonly<Record<string, Module>> = {
  runtime: { modules: [], packages: [] },
  protocol: { modules: ['runtime'], packages: ['@bufbuild/protobuf', '@grpc/grpc-js', 'leven', 'lz4js', 'murmurhash3js', 'snappyjs'] },
  schemas: { modules: ['protocol', 'runtime'], packages: ['@bufbuild/protobuf', 'ajv', 'ajv-draft-04', 'avsc', 'protobufjs'] },
  log: { modules: ['protocol', 'runtime'], packages: ['lru-cache'] },
  controller: { modules: ['protocol', 'runtime'], packages: ['@grpc/grpc-js', 'level'] },
  broker: {
    modules: ['log', 'controller', 'schemas', 'protocol', 'runtime'],
    packages: [
      '@grpc/grpc-js',
      'croner',
      'ipaddr.js',
      'jose',
      'lru-cache',
      'pino',
      'prom-client',
      're2js',
      'tinyqueue',
      'workerpool',
      'ws',
      '@aws-sdk/client-s3',
      '@aws-sdk/credential-provider-node',
      '@smithy/core',
    ],
  },
  client: { modules: ['schemas', 'protocol', 'runtime'], packages: ['@grpc/grpc-js', 'lru-cache', 'workerpool'] },
  cli: { modules: ['client', 'schemas', 'protocol', 'runtime', 'broker', 'log'], packages: ['*'] },
  console: { modules: ['protocol', 'schemas'], packages: ['preact', 'uplot', 'diff', '@grpc/grpc-js'] },
  testing: { modules: ['broker', 'client', 'controller', 'protocol', 'runtime'], packages: [] },
  examples: { modules: [], packages: ['tidemark'] },
  scripts: {
    modules: ['runtime', 'protocol', 'log', 'controller', 'broker', 'client', 'cli', 'schemas', 'testing', 'test'],
    packages: ['*'],
  },
  test: {
    modules: ['runtime', 'protocol', 'log', 'controller', 'broker', 'client', 'cli', 'console', 'schemas', 'testing', 'scripts'],
    packages: ['*'],
  },
}

/** The entries of `broker/`, lowest layer first. An entry may import only the entries before it. */
export const BROKER_LAYERS: readonly string[] = [
  'config',
  'limits',
  'membership',
  'access',
  'telemetry',
  'partitions',
  'topics',
  'records',
  'coordinator',
  'schemas',
  'transactions',
  'groups',
  'queues',
  'backlogs',
  'schedules',
  'journals',
  'workflows',
  'outbox',
  'processors',
  'routes',
  'webhooks',
  'retention',
  'mirrors',
  'exchanges',
  'archive',
  'previews',
  'monitoring',
  'broker.ts',
  'api',
  'transport',
  'node',
]

/** Path prefixes of the files that must not perform I/O. */
export const PURE: readonly string[] = [
  'controller/metadata/',
  'broker/partitions/replication/follower-rules.ts',
  'broker/partitions/replication/leader-rules.ts',
  'broker/partitions/replication/leader-state.ts',
  'broker/groups/assignor.ts',
  'broker/groups/classic-membership.ts',
  'broker/groups/classic-state.ts',
  'broker/groups/consumer-protocol.ts',
  'broker/groups/former-subscriptions.ts',
  'broker/groups/group-records.ts',
  'broker/groups/group-state.ts',
  'broker/groups/lag.ts',
  'broker/groups/members-draft.ts',
  'broker/groups/member-changes.ts',
  'broker/groups/offsets.ts',
  'broker/groups/partition-keys.ts',
  'broker/groups/pending-offsets.ts',
  'broker/groups/producer-fences.ts',
  'broker/groups/readers.ts',
  'broker/groups/reconcile.ts',
  'broker/groups/sessions.ts',
  'broker/groups/topic-view.ts',
  'broker/groups/transactional-offsets.ts',
  'broker/groups/uniform-assignor.ts',
  'broker/transactions/decisions.ts',
  'broker/transactions/markers.ts',
  'broker/transactions/participants.ts',
  'broker/transactions/producer-records.ts',
  'broker/transactions/transactional-ids.ts',
]

function startingWith(paths: readonly string[]): RegExp {
  return new RegExp(`^(${paths.map((path) => path.replaceAll('.', '\\.')).join('|')})`)
}

interface Restriction {
  readonly from: RegExp
  readonly to: RegExp
  /** Exempts an import from the restriction. */
  readonly unless?: (entry: Import, path: string) => boolean
  readonly why: string
}

/** Commands that work on a data directory without a running node. */
const OFFLINE = /^cli\/node\/(log|temporary-data)\.ts$/

const SERVER_COMMANDS = /^cli\/(node\/(serve|dev|run-node|node-options|config|quorum)|console-files)\.ts$/
const IO_BUILTINS = /^node:(fs|fs\/promises|timers|timers\/promises|perf_hooks|child_process|worker_threads|os)$/
const NETWORK_BUILTINS = /^node:(net|tls|http|http2|https|dgram|dns|dns\/promises)$/

/** Rules for parts of modules. `to` matches a project path or a package name. */
const RESTRICTIONS: readonly Restriction[] = [
  { from: /^controller\/raft\//, to: /^(?!controller\/raft\/)/, why: 'the Raft core may import only its own files' },
  {
    from: startingWith(PURE),
    to: /^(node:|@|level|log\/|runtime\/(?!invariant)|broker\/(?!groups\/|partitions\/replication\/|records\/log-position\.ts|limits\/request-checks\.ts|transactions\/(markers|participants|producer-records|stale-connection)\.ts))/,
    unless: ({ isTypeOnly, specifier }, path) =>
      isTypeOnly && /\/log\//.test(specifier) && /^broker\/(partitions\/replication|transactions)\//.test(path),
    why: 'a sans-I/O file only takes inputs and returns outputs; its caller performs the I/O',
  },
  {
    from: /^broker\/coordinator\//,
    to: /^protocol\/(naming\/internal-topics\.ts|gen\/tidemark\/v1\/group)/,
    why: 'the shared coordinator runtime is independent of the features; pass this in through the EntityKind',
  },
  { from: /^(protocol|log|controller|broker|client)\//, to: IO_BUILTINS, why: 'files, clocks, timers and processes come from the Runtime' },
  { from: /^(protocol|log|controller)\//, to: NETWORK_BUILTINS, why: 'this module must not use the network' },
  {
    from: /^(protocol|log|controller|broker|client)\//,
    to: /^node:crypto$/,
    unless: (entry) => entry.names.length > 0 && !entry.names.some((name) => name.startsWith('random')),
    why: 'random bytes come from random.bytes of the Runtime',
  },
  {
    from: /^controller\/(?!quorum\/level-raft-store\.ts)/,
    to: /^level$/,
    why: 'only controller/quorum/level-raft-store.ts may use LevelDB',
  },
  {
    from: /^broker\/(?!archive\/store\/s3-)/,
    to: /^(@aws-sdk\/|@smithy\/|broker\/archive\/store\/s3-)/,
    unless: ({ isDynamic, isTypeOnly }) => isDynamic || isTypeOnly,
    why: 'the S3 client and its libraries are loaded only for an s3:// URL; use openStore',
  },
  {
    from: /^scripts\//,
    to: /^test\/(?!support\/|suites\.ts|interop\/kafka-clients\/clients\.ts)/,
    why: 'scripts may use only the shared helpers in test/support/',
  },
  { from: /^test\/support\//, to: /^scripts\//, why: 'scripts depend on test/support/, so it must not depend on them' },
  {
    from: /^(?!runtime\/|test\/|testing\/|scripts\/|cli\/|broker\/node\/server\.ts|client\/(connect|outbox\/outbox)\.ts|protocol\/grpc\/grpc-dial\.ts)/,
    to: /^runtime\/node/,
    why: 'only the composition roots may create the real Runtime; take one as a parameter',
  },
  {
    from: /^cli\//,
    to: /^(broker|log)\//,
    unless: ({ isDynamic, isTypeOnly }, path) => (isDynamic || isTypeOnly) && (SERVER_COMMANDS.test(path) || OFFLINE.test(path)),
    why: 'a client command must not load a server: only serve, dev, config and quorum may import broker/, only cli/node/log.ts and cli/node/temporary-data.ts may import log/, and only by import()',
  },
  {
    from: /^console\//,
    to: /^(protocol\/|schemas\/|@grpc)/,
    unless: ({ isTypeOnly }) => isTypeOnly,
    why: 'the browser must not load this code; import types only',
  },
  {
    from: /^cli\/(?!node\/(log|temporary-data)\.ts)/,
    to: /^log\//,
    why: 'only cli/node/log.ts and cli/node/temporary-data.ts may access a data directory',
  },
  { from: OFFLINE, to: /^broker\//, why: 'commands that work on a data directory must not need a node' },
  {
    from: /^test\/.*\.test\.ts$/,
    to: /^fast-check$/,
    why: 'property tests import it through test/support/properties.ts, which counts their cases',
  },
]

export function checkImports(source: Source): Finding[] {
  return source.imports.flatMap((entry) => {
    const to = targetOf(source.path, entry.specifier)
    const why = moduleViolation(source.path, to) ?? layerViolation(source.path, to) ?? restrictionViolation(source.path, to, entry)
    return why === undefined ? [] : [{ path: source.path, line: entry.line, message: `imports ${to}: ${why}` }]
  })
}

/** Resolves a relative specifier to a project path. Package names and Node built-ins are returned unchanged. */
export function targetOf(path: string, specifier: string): string {
  return specifier.startsWith('.') ? posix.join(posix.dirname(path), specifier) : specifier
}

function moduleViolation(path: string, to: string): string | undefined {
  const from = path.split('/')[0] ?? ''
  const module = MODULES[from]
  if (module === undefined || to.startsWith('node:')) return undefined
  const target = to.split('/')[0] ?? ''
  if (target === from || module.modules.includes(target)) return undefined
  if (target in MODULES) return `${from}/ may import ${module.modules.join(', ') || 'no other module'}`
  if (module.packages.includes('*') || module.packages.some((name) => to === name || to.startsWith(`${name}/`))) return undefined
  return `${from}/ may import ${module.packages.length === 0 ? 'no package' : `only the packages ${module.packages.join(', ')}`}`
}

function layerViolation(path: string, to: string): string | undefined {
  const [fromModule, from = ''] = path.split('/')
  const [toModule, target = ''] = to.split('/')
  if (fromModule !== 'broker' || toModule !== 'broker') return undefined
  if (BROKER_LAYERS.indexOf(target) <= BROKER_LAYERS.indexOf(from)) return undefined
  return `broker/${from} is a lower layer than broker/${target}; declare an interface here and let the higher layer implement it`
}

function restrictionViolation(path: string, to: string, entry: Import): string | undefined {
  return RESTRICTIONS.find((rule) => rule.from.test(path) && rule.to.test(to) && !rule.unless?.(entry, path))?.why
}

/** Reports every import cycle. In tests and scripts, type-only and dynamic imports do not count. */
export function checkCycles(sources: readonly Source[]): Finding[] {
  const targets = new Map(sources.map((source) => [source.path, targetsOf(source)]))
  const findings: Finding[] = []
  const done = new Set<string>()
  const visit = (path: string, trail: readonly string[]): void => {
    const start = trail.indexOf(path)
    if (start >= 0)
      findings.push({
        path,
        line: 1,
        message: `import cycle: ${[...trail.slice(start), path].join(' → ')}; move the shared declarations into a separate file`,
      })
    if (start >= 0 || done.has(path)) return
    for (const next of targets.get(path) ?? []) visit(next, [...trail, path])
    done.add(path)
  }
  for (const path of targets.keys()) visit(path, [])
  return findings
}

function targetsOf(source: Source): ReadonlySet<string> {
  const isProduct = !/^(test|scripts)\//.test(source.path)
  return new Set(
    source.imports
      .filter((entry) => isProduct || !(entry.isDynamic || entry.isTypeOnly))
      .map((entry) => targetOf(source.path, entry.specifier)),
  )
}
