/** Checks the arguments of every admin call before it runs. The types ensure that the tables list all calls, parameters and options. */
import { TidemarkError } from '../../protocol/errors.ts'
import { argumentError, isObject, SIGNAL_ONLY as CALL, suggestOption, type Warner, warnUnknown, warnIfScalar } from '../arguments.ts'
import type { KnownOptions } from '../known-options.ts'
import type { Admin } from './admin.ts'

const isName = (value: unknown): boolean => typeof value === 'string' || typeof value === 'number'

/** The test and the description of each kind of parameter. The call itself checks an `own` or `options` parameter. */
const KINDS = {
  own: [() => true, ''],
  options: [() => true, ''],
  name: [isName, 'a string'],
  number: [(value) => isName(value) && Number.isInteger(Number(value)), 'a whole number'],
  topic: [(value) => isName(isObject(value) ? value['name'] : value), 'a topic name or a typed topic'],
  queue: [(value) => isObject(value) && (isName(value['topic']) || isName(value['group'])), '{ topic, group }'],
  object: [isObject, 'an object'],
  objects: [(value) => Array.isArray(value) && value.every(isObject), 'an array of objects'],
} satisfies Record<string, readonly [(value: unknown) => boolean, string]>

type Kind = keyof typeof KINDS
type Checks<Parameters> = { readonly [Index in keyof Parameters]-?: Kind | KnownOptions<NonNullable<Parameters[Index]>> }
type Table<Api> = { readonly [Name in keyof Api]: Api[Name] extends (...args: infer P) => unknown ? Checks<P> : Table<Api[Name]> }

const NAMED = ['name', CALL] as const
const PARTITIONS = { ...CALL, partitions: true } as const
const VALIDATE = { ...CALL, validateOnly: true } as const
const MOVE = { ...CALL, throttle: true } as const
const CHANGE = { set: true, reset: true } as const

const ADMIN: Table<Admin> = {
  diff: ['own', { ...CALL, prune: true }],
  apply: ['own', 'options'],
  export: ['options'],
  createTopic: ['topic', 'options'],
  deleteTopic: ['topic', CALL],
  growTopic: ['topic', 'own', VALIDATE],
  listTopics: [CALL],
  describeTopic: ['topic', CALL],
  backlog: ['topic', CALL],
  describeConfigs: ['topic', CALL],
  describeNodeConfigs: [CALL],
  alterConfigs: ['topic', CHANGE, VALIDATE],
  describeClusterConfigs: [{ ...CALL, nodeId: true }],
  alterClusterConfigs: [CHANGE, { ...VALIDATE, nodeId: true }],
  offsets: ['topic', PARTITIONS],
  knownOffsets: ['topic', { ...PARTITIONS, timeoutMs: true }],
  offsetsForTimestamp: ['topic', 'own', PARTITIONS],
  deleteRecords: ['topic', 'number', 'own', CALL],
  describeCluster: [{ ...CALL, timeoutMs: true }],
  cluster: {
    describeQuorum: [CALL],
    removeController: ['number', CALL],
    electLeaders: ['objects', { ...CALL, unclean: true }],
    reassign: ['name', 'number', 'own', MOVE],
    reassignments: [CALL],
    drainNode: ['number', MOVE],
    undrainNode: ['number', MOVE],
    removeNode: ['number', CALL],
  },
  groups: {
    list: [CALL],
    describe: NAMED,
    offsets: NAMED,
    resetOffsets: ['name', 'own', { ...CALL, dryRun: true, topics: true }],
    pause: NAMED,
    resume: NAMED,
    delete: NAMED,
    deleteOffsets: ['name', 'objects', CALL],
  },
  quotas: { list: [CALL], set: ['object', { produce: true, consume: true }, CALL], delete: ['object', CALL] },
  users: {
    list: [CALL],
    setPassword: ['name', 'name', CALL],
    delete: NAMED,
    createToken: ['name', 'name', { ...CALL, expires: true }],
    createAccessKey: ['name', { ...CALL, name: true, expires: true }],
    deleteToken: ['name', 'name', CALL],
  },
  rules: {
    list: ['own', CALL],
    add: ['objects', CALL],
    remove: ['objects', CALL],
    check: ['name', 'name', 'object', { ...CALL, host: true }],
  },
  queues: {
    deadLetters: { list: ['queue', 'options'], redrive: ['queue', 'options'], drop: ['queue', 'options'] },
    describe: [{ ...CALL, topic: true, group: true }],
    peek: ['queue', 'number', { ...CALL, max: true }],
    retryNow: ['queue', CALL],
    purge: ['queue', { ...PARTITIONS, freeDedupe: true }],
    purgeCompletely: ['queue', { signal: true, freeDedupe: true }],
    reset: ['queue', 'own', 'options'],
    setFilter: ['queue', 'own', CALL],
    delete: ['queue', CALL],
  },
  delayed: { count: ['own', CALL], list: ['own', 'options'], cancel: ['topic', 'options'] },
  schedules: {
    create: ['name', { ...CALL, cron: true, zone: true, to: true, key: true, value: true, headers: true, partition: true }],
    list: [CALL],
    pause: NAMED,
    resume: NAMED,
    delete: NAMED,
    runNow: NAMED,
    adopt: NAMED,
  },
  push: {
    create: ['name', 'options'],
    update: ['name', 'options'],
    rotateSecret: NAMED,
    list: [CALL],
    describe: NAMED,
    pause: NAMED,
    resume: NAMED,
    test: NAMED,
    delete: NAMED,
  },
  routes: {
    create: ['name', 'options'],
    update: ['name', 'options'],
    list: [CALL],
    describe: NAMED,
    pause: NAMED,
    resume: NAMED,
    delete: NAMED,
  },
  amqp: { list: [{ ...CALL, vhost: true, counts: true }], declare: ['object', CALL], delete: ['object', 'options'] },
  mirrors: {
    create: ['name', 'options'],
    update: ['name', 'options'],
    list: [CALL],
    describe: NAMED,
    verify: ['name', 'options'],
    pause: NAMED,
    resume: ['name', { ...CALL, skipMissing: true }],
    promote: ['name', 'options'],
    delete: NAMED,
  },
  archive: {
    status: ['options'],
    list: ['options'],
    verify: ['options'],
    createPoint: ['options'],
    restoreTopic: ['topic', 'options'],
    restoreCluster: ['options'],
  },
  transactions: { list: ['options'], describe: ['own', CALL], abort: ['own', 'options'] },
}

const READ_ONLY_CALL = /\.(diff|list|describe|offsets|knownOffsets|reassignments|check|peek|count)\w*$/
const DRY_RUN_OPTION = /^(dry[_-]?run|validate[_-]?only)$/i

/** Makes the calls of `admin` check their arguments. */
export function withArgumentChecks(admin: Admin, warnings: Warner): Admin {
  install(admin, ADMIN, 'admin', warnings)
  return admin
}

function install(api: object, table: object, path: string, warnings: Warner): void {
  for (const [name, checks] of Object.entries(table) as [string, object | (Kind | object)[]][]) {
    if (!Array.isArray(checks)) {
      install(Reflect.get(api, name) as object, checks, `${path}.${name}`, warnings)
      continue
    }
    const value = (...args: unknown[]): unknown => {
      const method = Reflect.get(Object.getPrototypeOf(api) as object, name) as (...args: unknown[]) => unknown
      try {
        for (const [index, check] of checks.entries()) checkArgument(warnings, `${path}.${name}`, index, args[index], check)
      } catch (error) {
        return Promise.reject(TidemarkError.from(error))
      }
      return method.apply(api, args)
    }
    Object.defineProperty(api, name, { value, writable: true, configurable: true })
  }
}

function checkArgument(warnings: Warner, call: string, index: number, value: unknown, check: Kind | object): void {
  if (typeof check === 'string') {
    if (check === 'options') warnIfScalar(warnings, call, value)
    const [isValid, expected] = KINDS[check]
    if (!isValid(value)) throw argumentError(`argument ${index + 1} of ${call}`, value, expected)
    return
  }
  // Only the call options, which include `signal`, can be omitted.
  if (value === null || (value === undefined && !('signal' in check)))
    throw argumentError(`argument ${index + 1} of ${call}`, value, 'an object')
  // A warning would come too late for a caller who expects that nothing changes.
  const dryRuns = isObject(value) ? Object.keys(value).filter((name) => DRY_RUN_OPTION.test(name) && value[name] === true) : []
  if (dryRuns[0] !== undefined && !dryRuns.some((name) => name in check) && !READ_ONLY_CALL.test(call)) {
    const detail = `${call} has no option "${dryRuns[0]}", so it was not run; ${suggestOption(dryRuns[0], check)}`
    throw new TidemarkError('USAGE', detail, { outcome: 'failed' })
  }
  warnUnknown(warnings, call, value, check)
}
