/** Routes under failures. The target must equal the filtered source, in order per key. */
import { expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { between, pick, streamOf } from '../../support/random.ts'
import { SIM_CONFIG } from '../cluster.ts'
import '../transaction-modules.ts'
import { play, type Scenario, type ScenarioOptions } from './scenario.ts'

const CONFIG = {
  groups: { ...SIM_CONFIG.groups, offsetsPartitions: 1 },
  transactions: { ...SIM_CONFIG.transactions, statePartitions: 1 },
}

/** The route `alerts`, which copies two of every three records from `logs` to `errors`. */
class Pipeline {
  readonly tm: Tidemark
  readonly #s: Scenario
  readonly #producer: ReturnType<Tidemark['producer']>
  #sentCount = 0

  constructor(scenario: Scenario) {
    this.#s = scenario
    this.tm = scenario.cluster.openClient('app').tm
    this.#producer = this.tm.producer()
  }

  async open(partitions: number, configs: Record<string, string> = {}): Promise<void> {
    const { cluster, admin } = this.#s
    const replicas = cluster.nodes.length
    await cluster.run(admin.createTopic('logs', { partitions, replicas, configs }))
    await cluster.run(admin.createTopic('errors', { partitions, replicas }))
    await cluster.run(admin.routes.create('alerts', { from: 'logs', to: 'errors', filter: 'value=error*' }))
    await cluster.run(this.send(3))
    await this.expectExact()
  }

  send(count: number): Promise<unknown> {
    const numbers = Array.from({ length: count }, () => this.#sentCount++)
    return this.#producer.send(
      'logs',
      numbers.map((n) => ({ key: `k${n % 5}`, value: `${n % 3 === 0 ? 'info' : 'error'} ${n}` })),
    )
  }

  async untilCaughtUp(name = 'alerts'): Promise<void> {
    const { cluster, admin } = this.#s
    for (let attempt = 0; attempt < 120 && (await cluster.run(admin.routes.describe(name))).lag !== 0; attempt++) await cluster.advance(250)
    expect(await cluster.run(admin.routes.describe(name))).toMatchObject({ lag: 0 })
  }

  async read(topic: string): Promise<string[]> {
    const messages = await this.#s.cluster.run(Array.fromAsync(this.tm.consumer(topic, { start: 'earliest', end: 'now' })))
    // The sort is stable, so it keeps the order of each key.
    return messages
      .toSorted((a, b) => String(a.key).localeCompare(String(b.key)))
      .map(({ key, value }) => `${String(key)} ${String(value)}`)
  }

  async expectExact(): Promise<void> {
    const { cluster, admin } = this.#s
    await this.untilCaughtUp()
    await this.#s.until('no transaction is open', () => this.openCount === 0)
    const source = await this.read('logs')
    const matching = source.filter((line) => line.includes('error'))
    expect(await this.read('errors')).toEqual(matching)
    const counts = { copied: matching.length, filtered: source.length - matching.length, lost: 0 }
    expect(await cluster.run(admin.routes.describe('alerts'))).toMatchObject(counts)
  }

  /** The number of target partitions whose consumers a transaction blocks. */
  get openCount(): number {
    const { cluster } = this.#s
    return (cluster.image.topics.get('errors')?.partitions ?? []).filter(({ leader }, number) => {
      const partition = leader < 0 ? undefined : cluster.partitionOf(cluster.node(leader), 'errors', number)
      return partition === undefined || partition.stableOffset < partition.log.logEndOffset
    }).length
  }

  async place(topic: string, leader: number): Promise<void> {
    const { cluster, admin } = this.#s
    await cluster.run(admin.cluster.reassign(topic, 0, [leader, ...[1, 2, 3].filter((id) => id !== leader)]))
    if (cluster.stateOf(topic)?.leader !== leader) await cluster.run(admin.cluster.electLeaders([{ topic }]))
    await this.#s.until(`node ${leader} leads ${topic}`, () => cluster.partitionOf(cluster.node(leader), topic)?.isLeader === true)
  }

  /** Moves the target and both coordinators to the active controller, and the source to the node `copier`. */
  async separate(): Promise<{ readonly copier: number; readonly successor: number }> {
    const [successor, copier, controller] = this.#s.nodesByController as [number, number, number]
    for (const topic of ['errors', CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC]) await this.place(topic, controller)
    await this.place('logs', copier)
    await this.#s.cluster.run(this.send(3))
    await this.expectExact()
    return { copier, successor }
  }
}

function playRoute(
  script: (s: Scenario, pipeline: Pipeline) => Promise<void>,
  options: ScenarioOptions = {},
  partitions = 1,
): Promise<void> {
  return play({ config: CONFIG, ...options }, async (s) => {
    const pipeline = new Pipeline(s)
    await pipeline.open(partitions)
    await script(s, pipeline)
  })
}

it.each(['RouteCoordinator/CommitRoutePositions', 'Transactions/EndTransaction'])(
  'a deposed leader whose call %s is delayed and its successor do not both copy',
  (call) =>
    playRoute(async (s, pipeline) => {
      const { copier, successor } = await pipeline.separate()
      const calls = s.holdCalls(copier, call, 'asked by')
      await s.cluster.run(pipeline.send(9))
      await s.until('the copier makes the call', () => calls.count > 0)
      const metadata = s.holdMetadata(copier)
      await pipeline.place('logs', successor)
      // The first batch may also be appended to the deposed leader's log, but the second is not.
      for (const count of [3, 6]) await s.cluster.run(pipeline.send(count))
      await s.advance(700)
      calls.release()
      // The deposed leader now loads a position beyond the end of its log, which it must not take for a truncation.
      await s.advance(2500)
      metadata.release()
      await s.cluster.run(pipeline.send(9))
      await pipeline.expectExact()
    }),
)

it.each(['RouteCoordinator/CommitRoutePositions', 'Transactions/EndTransaction'])(
  'an update that restarts the copier during the call %s copies nothing twice',
  (call) =>
    playRoute(async (s, pipeline) => {
      const { copier } = await pipeline.separate()
      const calls = s.holdCalls(copier, call, 'asked by')
      await s.cluster.run(pipeline.send(9))
      await s.until('the copier makes the call', () => calls.count > 0)
      await s.cluster.run(s.admin.routes.update('alerts', { filter: 'value=err*' }))
      calls.release()
      await pipeline.expectExact()
    }),
)

it('a commit whose response is lost is not repeated', () =>
  playRoute(async (s, pipeline) => {
    const { copier } = await pipeline.separate()
    const responses = s.holdCalls(copier, 'Transactions/EndTransaction', 'answered to')
    await s.cluster.run(pipeline.send(9))
    await s.until('the coordinator responds', () => responses.count > 0)
    // Both the commit and the abort that follows it time out.
    await s.advance(32_000)
    responses.release()
    await s.cluster.run(pipeline.send(9))
    await pipeline.expectExact()
  }))

it.each(['succeeds', 'times out'])('a round that is read during a commit that %s is copied once', (outcome) =>
  playRoute(async (s, pipeline) => {
    const { copier } = await pipeline.separate()
    await s.cluster.run(s.admin.routes.pause('alerts'))
    // Three rounds.
    await s.cluster.run(pipeline.send(22_000))
    const calls = s.holdCalls(copier, 'RouteCoordinator/CommitRoutePositions', 'asked by')
    await s.cluster.run(s.admin.routes.resume('alerts'))
    await s.until('the copier makes the call', () => calls.count > 0)
    await s.advance(outcome === 'succeeds' ? 100 : 32_000)
    calls.release()
    await pipeline.expectExact()
  }),
)

it('a graceful shutdown leaves no transaction open', () =>
  playRoute(async (s, pipeline) => {
    const { copier } = await pipeline.separate()
    const calls = s.holdCalls(copier, 'RouteCoordinator/CommitRoutePositions', 'answered to')
    await s.cluster.run(pipeline.send(9))
    await s.until('the transaction is open', () => calls.count > 0 && pipeline.openCount > 0)
    const stopped = s.node(copier).stop()
    await s.advance(500)
    calls.release()
    await s.cluster.run(stopped)
    await s.until('no transaction is open', () => pipeline.openCount === 0, 1000)
    await pipeline.expectExact()
  }))

/** Set `ROUTE_SEEDS` to run more seeds. */
const SEEDS = Array.from({ length: Number(process.env['ROUTE_SEEDS'] ?? 2) }, (_, at) => at + 1)

it.each(SEEDS)('copies exactly once while nodes are killed, paused and partitioned (seed %i)', (seed) =>
  playRoute(
    async (s, pipeline) => {
      const chance = streamOf(seed, 'routes')
      const sends: Promise<unknown>[] = []
      const produceFor = async (ms: number): Promise<void> => {
        for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 200) {
          await s.advance(200)
          sends.push(pipeline.send(6).catch(() => {}))
        }
      }
      for (const fault of ['kill', 'pause', 'cut', 'power', 'pause', 'reset']) {
        const node = pick(chance, s.cluster.nodes)
        await produceFor(600)
        // Strike in the middle of a round.
        await s.cluster.until(() => pipeline.openCount > 0, 200)
        await s.advance(between(chance, 0, 15))
        if (fault === 'kill') node.kill()
        else if (fault === 'power') node.losePower()
        else if (fault === 'pause') node.life?.process.pause()
        else if (fault === 'reset') s.cluster.network.resetSome(1)
        else s.cutApart(node.nodeId, (node.nodeId % 3) + 1)
        await produceFor(between(chance, 400, 3000))
        s.cluster.network.heal()
        node.life?.process.resume()
        if (node.life?.process.isAlive !== true) node.start()
      }
      await s.cluster.run(Promise.all(sends))
      await pipeline.expectExact()
    },
    { seed },
    3,
  ),
)

it('a chain of idle routes writes nothing, and a paused route keeps its position beyond the retention of offsets', () =>
  playRoute(
    async (s, pipeline) => {
      const { cluster, admin } = s
      await cluster.run(admin.createTopic('pages', { partitions: 1, replicas: 1 }))
      await cluster.run(admin.routes.create('pager', { from: 'errors', to: 'pages', start: 'earliest' }))
      await cluster.run(pipeline.send(4))
      await pipeline.expectExact()
      await pipeline.untilCaughtUp('pager')
      await s.advance(3000)
      const topics = ['errors', 'pages', CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC]
      const ends = () => topics.map((topic) => cluster.partitionOf(s.node(1), topic)?.log.logEndOffset)
      const before = ends()
      await s.advance(35_000)
      expect(ends()).toEqual(before)
      await cluster.run(admin.routes.pause('alerts'))
      await s.advance(12_000)
      await cluster.run(admin.routes.resume('alerts'))
      await pipeline.expectExact()
      expect(await pipeline.read('pages')).toEqual(await pipeline.read('errors'))
    },
    { nodeCount: 1, replicas: 1, config: { ...CONFIG, groups: { ...CONFIG.groups, offsetsRetentionMs: 10_000 } } },
  ))

it('copies a backlog that exceeds the produce quota of its owner', () =>
  playRoute(
    async (s, pipeline) => {
      const { cluster, admin } = s
      await cluster.run(admin.routes.pause('alerts'))
      await cluster.run(pipeline.send(3000))
      await cluster.run(admin.quotas.set({ user: 'ANONYMOUS' }, { produce: 20_000 }))
      await cluster.run(admin.routes.resume('alerts'))
      await s.advance(500)
      await cluster.run(pipeline.send(3))
      await pipeline.expectExact()
    },
    { nodeCount: 1, replicas: 1 },
  ))

it('continues where the source was truncated if a topic without durability loses records', () =>
  play({ config: CONFIG, nodeCount: 1, replicas: 1 }, async (s) => {
    s.acceptLoss()
    const pipeline = new Pipeline(s)
    await pipeline.open(1, { durability: 'none' })
    await s.cluster.run(s.admin.routes.pause('alerts'))
    const before = await pipeline.read('errors')
    s.node(1).losePower(true)
    s.node(1).start()
    await s.until('the node is up', () => s.cluster.isWhole)
    expect(await pipeline.read('logs')).toEqual([])
    // The log grows beyond the route's position again, so only the leader epoch reveals the truncation.
    await s.cluster.run(
      s.cluster
        .openClient('late')
        .tm.producer()
        .send(
          'logs',
          ['a', 'b', 'c', 'd'].map((key) => ({ key, value: 'error' })),
        ),
    )
    await s.cluster.run(s.admin.routes.resume('alerts'))
    await pipeline.untilCaughtUp()
    expect(await pipeline.read('errors')).toEqual(['a error', 'b error', 'c error', 'd error', ...before])
    expect(s.countOf('route.source-truncated')).toBe(1)
  }))
