/**
 * Chaos test: runs three nodes and their clients as processes, injects seeded faults, and checks the resulting history.
 *
 *   npm run chaos -- [--minutes 5] [--faults 0] [--seed 1] [--kinds kill,isolate] [--out directory]
 *     [--network namespaces] [--roles split] [--auth] [--producers 5] [--readers 3] [--members 3] [--workers 3] [--kafka 2] [--libraries kafkajs] [--http 2] [--rate 40]
 *     [--transactions 0] [--all-features] [--racks] [--cores 4] [--lasting] [--overload]
 *
 * `--network proxy`, the default, needs no privileges; `namespaces` injects packet-level faults and needs root.
 * `--roles split`: three dedicated controllers and three dedicated brokers.
 * `--cores 4`: three machines that each run `serve --cores 4`. Faults then hit whole machines.
 * `--auth`: the nodes enforce ACLs, and the HTTP clients authenticate with a token.
 * `--racks`: consumers read from the replica in their rack.
 * `--transactions 1`: adds the transaction workload.
 * `--all-features`: implies `--auth` and transactions, adds the workloads in `features/`, and has defaults that fit two cores.
 * `--lasting`: injects one long fault at a time (`lasting-faults.ts`), and checks progress and health during it.
 * `--overload`: overloads the machine around each period of faults (`overload.ts`). The cluster must recover within a minute afterwards.
 * Runs until both `--minutes` and `--faults` are reached. Prints a table, writes `result.json` next to the histories, and exits with status 1
 * if there is an anomaly.
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { connect, type Tidemark } from '../../client/index.ts'
import { nodeCountFor } from '../../controller/metadata/machines.ts'
import { ADMIN, authSettings } from '../support/secured-cluster.ts'
import type { Authentication } from './authentication.ts'
import { sleep } from './client-process.ts'
import { clockFile, mountSmallDisk, movableClock, unmountSmallDisk } from './disk-faults.ts'
import { FAULTS, heal } from './faults.ts'
import { finishFeatures } from './features/drain.ts'
import { verifyAndRestore } from './features/restore.ts'
import { STORE_FAULTS } from './features/store.ts'
import { countFollowerReads } from './follower-reads.ts'
import { noteFigures } from '../support/figures.ts'
import { S3_SERVER_MISSING, type S3Server, startS3Server } from '../support/s3-server.ts'
import { countOf, flagsOf, knownOf, refuse } from '../../scripts/flags.ts'
import { HistoryFile, KAFKA_LIBRARIES, type Latest, type Seen } from './history.ts'
import { drainHttpTopic, growHttpTopic } from './http-topic.ts'
import { delayableDisk, LASTING_FAULTS } from './lasting-faults.ts'
import { MACHINE_FAULTS, SINGLE_NODE_KINDS } from './machine-faults.ts'
import { NamespaceNetwork } from './namespaces.ts'
import { Nemesis } from './nemesis.ts'
import { ProxyNetwork } from './proxy-network.ts'
import { faultsOf, judge, print } from './report.ts'
import { CREW, HTTP_TOPIC, LATEST_TOPIC, PASSING_PREFIX, PASSING_SETTING, TOPIC } from './topics.ts'
import { finishTransactions } from './transaction-drain.ts'
import { nameOfNode, until, withRetries, World } from './world.ts'

const { values: flags } = flagsOf({
  options: {
    minutes: { type: 'string', default: '0' },
    faults: { type: 'string', default: '0' },
    seed: { type: 'string', default: '1' },
    kinds: { type: 'string' },
    out: { type: 'string' },
    network: { type: 'string', default: 'proxy' },
    roles: { type: 'string', default: 'combined' },
    cores: { type: 'string', default: '1' },
    auth: { type: 'boolean', default: false },
    'all-features': { type: 'boolean', default: false },
    racks: { type: 'boolean', default: false },
    lasting: { type: 'boolean', default: false },
    overload: { type: 'boolean', default: false },
    producers: { type: 'string' },
    readers: { type: 'string' },
    members: { type: 'string' },
    workers: { type: 'string' },
    kafka: { type: 'string' },
    libraries: { type: 'string', default: KAFKA_LIBRARIES.join() },
    http: { type: 'string' },
    transactions: { type: 'string' },
    rate: { type: 'string' },
  },
})

/** Timeout for recovery and for reading to the end. It is generous because a node can take half a minute to start on a loaded machine. */
const PATIENCE_MS = 120_000
const CONTROLLERS = 3
const FINAL_RETRY_MS = 10_000
const FINAL_TRIES = 6

/** The end offset of each partition. */
type Ends = ReadonlyMap<number, number>

const DEFAULT_COUNTS = { producers: 5, readers: 3, members: 3, workers: 3, kafka: 2, http: 2, transactions: 0, rate: 40 }
const ALL_FEATURES_COUNTS = { producers: 2, readers: 1, members: 2, workers: 2, kafka: 1, http: 1, transactions: 1, rate: 4 }

const hasAllFeatures = flags['all-features']
const counts = { ...(hasAllFeatures ? ALL_FEATURES_COUNTS : DEFAULT_COUNTS) }
for (const flag of Object.keys(counts) as (keyof typeof counts)[]) counts[flag] = countOf(flag, flags[flag] ?? String(counts[flag]))
if (hasAllFeatures && flags.network !== 'proxy')
  refuse('--all-features needs --network proxy, because the object store listens on loopback')
const cores = countOf('cores', flags.cores)
const hasMachines = nodeCountFor(cores) > 1
if (hasMachines && (flags.roles !== 'combined' || flags.network !== 'proxy')) refuse('--cores needs --roles combined and --network proxy')
if (flags.lasting && (hasMachines || flags.roles !== 'combined' || flags.network !== 'proxy'))
  refuse('--lasting needs --roles combined, --network proxy and one node per machine')
if (flags.lasting && flags.overload) refuse('--lasting checks response times, so it cannot be combined with --overload')
const seed = countOf('seed', flags.seed)
const faultCount = countOf('faults', flags.faults)
const { http: httpClients, transactions: transactionClients } = counts
const minutes = countOf('minutes', flags.minutes) || (faultCount > 0 ? 0 : 5)
knownOf('network', [flags.network], ['proxy', 'namespaces'])
knownOf('roles', [flags.roles], ['combined', 'split'])
const libraries = knownOf('library', flags.libraries.split(','), KAFKA_LIBRARIES)
/** The suite name for the recorded results: `chaos`, or a variant such as `chaos-namespaces` or `chaos-split`. */
const suite = ['chaos', flags.network, flags.roles, ...(hasAllFeatures ? ['all-features'] : []), ...(flags.racks ? ['racks'] : [])]
  .concat(hasMachines ? ['machines'] : [], flags.lasting ? ['lasting'] : [], flags.overload ? ['overload'] : [])
  .filter((word) => word !== 'proxy' && word !== 'combined')
  .join('-')
const directory = resolve(flags.out ?? mkdtempSync(join(tmpdir(), `tidemark-chaos-${seed}-`)))
const skipped = new Map<string, string>()
const allKinds = (flags.lasting ? LASTING_FAULTS : FAULTS).map(({ kind }) => kind)
let kinds = knownOf('fault', flags.kinds?.split(',') ?? allKinds, allKinds)

function skip(kind: string, why: string): void {
  skipped.set(kind, why)
  kinds = kinds.filter((one) => one !== kind)
}

if (!hasMachines) kinds = kinds.filter((kind) => MACHINE_FAULTS.every((fault) => fault.kind !== kind))
else for (const kind of SINGLE_NODE_KINDS) if (kinds.includes(kind)) skip(kind, 'not with --cores')

async function run(): Promise<void> {
  const network = flags.network === 'namespaces' ? NamespaceNetwork.open() : new ProxyNetwork()
  if (typeof network === 'string') return console.log(`skipped: ${network}`)
  // Remove the network on any exit. The nodes are killed too, and the clients exit when their standard input closes.
  process.on('exit', () => void network.close())
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
  for (const [kind, why] of network.skips) if (kinds.includes(kind)) skip(kind, why)
  mkdirSync(directory, { recursive: true })
  console.log(`seed ${seed}, histories in ${directory}`)
  const startedMs = performance.now()
  let isMounted = false
  if (kinds.includes('disk-full')) {
    const why = mountSmallDisk(directory)
    isMounted = why === undefined
    if (why !== undefined) skip('disk-full', why)
    else process.on('exit', () => unmountSmallDisk(directory))
  }
  const clockKind = flags.lasting ? 'lasting-clock' : 'clock'
  if (kinds.includes(clockKind) && movableClock(join(directory, 'clock')) === undefined) skip(clockKind, 'needs libfaketime')
  const environment = (nodeId: number): Record<string, string> => ({
    ...(kinds.includes(clockKind) && movableClock(clockFile(directory, nodeId))),
    ...(flags.lasting && delayableDisk(directory, nodeId)),
  })
  const store = await startStore()
  const crowd = {
    ...counts,
    libraries: KAFKA_LIBRARIES.filter((library) => libraries.includes(library)),
    recordsPerSecond: counts.rate,
    controllers: flags.roles === 'split' ? CONTROLLERS : 0,
    cores,
    store,
    hasRacks: flags.racks,
    hasLastingFaults: flags.lasting,
  }
  const auth = flags.auth || hasAllFeatures ? { settings: authSettings(directory), admin: ADMIN } : undefined
  const world = await World.begin(directory, network, crowd, environment, auth)
  try {
    const log = (text: string): void => console.log(`${Math.round((performance.now() - startedMs) / 1000)} s, ${text}`)
    if (hasAllFeatures) world.nemesis.write({ op: 'all-features' })
    await injectFaults(world, auth, log)
    await finish(world, auth)
    log('all clients have finished')
    if (store !== undefined) await verifyAndRestore(world, store, PATIENCE_MS).then(() => log('the restore has finished'))
  } finally {
    await world.end()
    await store?.close()
    if (isMounted) unmountSmallDisk(directory)
  }
  const result = judge(directory, {
    seed,
    network: flags.network,
    roles: flags.roles,
    minutes: Math.round((performance.now() - startedMs) / 6000) / 10,
    finishedAt: new Date().toISOString(),
  })
  print(result, skipped)
  const { acknowledged, checked, anomalies } = result.checked
  noteFigures(suite, {
    faults: faultsOf(result.kinds),
    acknowledged,
    checked,
    anomalies: anomalies.length,
    seconds: Math.round((performance.now() - startedMs) / 1000),
  })
  if (anomalies.length > 0) {
    console.log(`to look again: npm run chaos:check ${directory}`)
    process.exitCode = 1
  } else if (!isMounted) rmSync(join(directory, 'nodes'), { recursive: true, force: true })
}

/** Starts the object store if the run needs one. Otherwise skips the faults of the store. */
async function startStore(): Promise<S3Server | undefined> {
  if (hasAllFeatures) return (await startS3Server()) ?? refuse(S3_SERVER_MISSING)
  for (const { kind } of STORE_FAULTS) if (kinds.includes(kind)) skip(kind, 'only with --all-features')
  return undefined
}

async function injectFaults(world: World, auth: Authentication | undefined, log: (text: string) => void): Promise<void> {
  const nemesis = new Nemesis(world, {
    seed,
    kinds,
    isLasting: flags.lasting,
    isOverloaded: flags.overload,
    minutes,
    faults: faultCount,
    patienceMs: PATIENCE_MS,
  })
  const trouble = await nemesis.whole()
  if (trouble !== undefined) throw new Error(`it does not even begin: ${trouble}`)
  await checkNetwork(world)
  const done = new AbortController()
  const growth = httpClients > 0 ? growHttpTopic(world, () => nemesis.count, done.signal) : undefined
  const followerReads = flags.racks ? countFollowerReads(world, done.signal, auth) : undefined
  await nemesis.run(log).finally(() => done.abort())
  await growth
  if (followerReads === undefined) return
  const { followerBytes, totalBytes } = await followerReads
  log(`followers served ${followerBytes} of ${totalBytes} fetched bytes`)
  if (followerBytes === 0) throw new Error('no consumer read from a follower')
}

/** Verifies that all traffic goes through the test network; otherwise network faults would have no effect. */
async function checkNetwork(world: World): Promise<void> {
  const names = [...world.nodeIds.map(nameOfNode), ...world.clients.map(({ name }) => name)]
  if (!(await until(async () => world.network.silent(names).length === 0, PATIENCE_MS)))
    throw new Error(`these do not go through the network: ${world.network.silent(names).join()}`)
}

/** Heals all faults, stops the producers, waits for the consumers to catch up, and does the final read. */
async function finish(world: World, auth: Authentication | undefined): Promise<void> {
  heal(world)
  const httpDrained = httpClients > 0 ? finishHttp(world) : undefined
  const transactionsDrained = transactionClients > 0 ? finishTransactions(world, PATIENCE_MS) : undefined
  const featuresDrained = hasAllFeatures ? finishFeatures(world, transactionsDrained, PATIENCE_MS) : undefined
  // If a step below fails first, these fail too, and an unhandled rejection would hide its error.
  void Promise.allSettled([httpDrained, transactionsDrained, featuresDrained])
  await Promise.all(world.clientsOf('producer', 'keeper', 'registrar').map((client) => client.stop('SIGTERM')))
  const ends = await withRetries(() => world.highWatermarks(), PATIENCE_MS)
  await until(async () => {
    const committed = await Promise.all(world.groups.map((group) => world.admin.admin.groups.offsets(group)))
    return committed.every((offsets) =>
      [...ends].every(([partition, end]) => end === 0 || offsets.some((one) => one.partition === partition && Number(one.offset) >= end)),
    )
  }, PATIENCE_MS)
  if (counts.workers > 0) await until(() => world.isWorkedOff(TOPIC, CREW), PATIENCE_MS)
  const httpEnds = await httpDrained
  await transactionsDrained
  await featuresDrained
  world.nemesis.write({ op: 'drained' })
  await Promise.all(world.clients.map((client) => client.stop('SIGTERM')))
  let why: unknown
  for (let attempt = 1; attempt <= FINAL_TRIES; attempt++) {
    try {
      return await readAll(world, auth, attempt, ends, httpEnds)
    } catch (error) {
      why = error
      await sleep(FINAL_RETRY_MS)
    }
  }
  world.nemesis.write({ op: 'not whole', what: `in the end not everything could be read: ${String(why)}` })
}

/** Stops the HTTP writers and waits for the HTTP consumers to catch up. Resolves with the end offsets of the HTTP topic. */
async function finishHttp(world: World): Promise<Ends> {
  await Promise.all(world.clientsOf('http-writer').map((client) => client.stop('SIGTERM')))
  const ends = await withRetries(() => world.highWatermarks(HTTP_TOPIC), PATIENCE_MS)
  await drainHttpTopic(world, ends, PATIENCE_MS)
  return ends
}

/** Reads all topics with a new client. Rejects if it does not reach the known end offsets. */
async function readAll(
  world: World,
  auth: Authentication | undefined,
  attempt: number,
  ends: Ends,
  httpEnds: Ends | undefined,
): Promise<void> {
  const history = new HistoryFile(world.histories, `final.${attempt}`)
  const httpHistory = new HistoryFile(world.histories, `http-final.${attempt}`)
  const tm = await connect(world.cluster.addresses, auth && { auth: auth.admin })
  try {
    await readTopic(tm, TOPIC, ends, history)
    if (httpEnds !== undefined) await readTopic(tm, HTTP_TOPIC, httpEnds, httpHistory)
    for await (const { partition, messages } of tm.consumer(LATEST_TOPIC, { start: 'earliest', end: 'now' }).batches()) {
      const records = messages.map(({ offset, key, value }): Latest => [Number(offset), String(key), String(value).trimEnd()])
      history.write({ op: 'latest', partition, records })
    }
    const passing = (await tm.admin.listTopics()).filter(({ name }) => name.startsWith(PASSING_PREFIX))
    history.write({ op: 'topics', found: Object.fromEntries(passing.map(({ name, configs }) => [name, configs[PASSING_SETTING] ?? ''])) })
  } finally {
    await tm.close()
    history.close()
    httpHistory.close()
  }
}

async function readTopic(tm: Tidemark, topic: string, ends: Ends, history: HistoryFile): Promise<void> {
  const reached = new Map<number, number>()
  for await (const { partition, messages } of tm.consumer(topic, { start: 'earliest', end: 'now' }).batches()) {
    const records = messages.map(({ offset, value }): Seen => [Number(offset), String(value)])
    history.write({ op: 'final', partition, records })
    reached.set(partition, (records.at(-1)?.[0] ?? -1) + 1)
  }
  const short = [...ends].filter(([partition, end]) => (reached.get(partition) ?? 0) < end)
  if (short.length > 0) throw new Error(`partitions ${short.map(([partition]) => partition).join()} of ${topic} end too early`)
}

await run()
// Exit explicitly, because Node.js can get stuck in a busy loop while closing its handles after connections were reset and left half open.
process.exit()
