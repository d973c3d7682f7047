/** Connected clients leave a frozen or unreachable node as soon as it is replaced, and add no load to a node that is only slow. */
import { describe, expect, it, vi } from 'vitest'
import { CONSUMER_OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { SimClient } from '../cluster.ts'
import type { CallMessage } from '../network.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { type Jobs, STATE, withJobs } from './job-fixture.ts'
import { type Scenario, TOPIC } from './scenario.ts'

/** Starts a client that calls `onProgress` for each record that it has written or processed. */
type Start = (client: SimClient, onProgress: () => void) => unknown

function repeat({ process }: SimClient, step: () => Promise<unknown>): void {
  const next = (): void => void process.timers.after(100, () => void step().then(next))
  next()
}

const RECORD = { value: 'x', partition: 0 }

/** `coordinator` is the internal topic that the node leads too. `withinMs` counts from the election of the new leader. */
const CLIENTS: readonly { name: string; coordinator?: string; withinMs: number; start: Start }[] = [
  {
    name: 'a producer',
    withinMs: 700,
    start: (client, onProgress) => repeat(client, () => client.tm.producer().send(TOPIC, RECORD).then(onProgress)),
  },
  { name: 'a consumer', withinMs: 700, start: ({ tm }, onProgress) => tm.consumer(TOPIC, { start: 'latest' }).run(onProgress) },
  {
    name: 'a group member that commits',
    coordinator: CONSUMER_OFFSETS_TOPIC,
    withinMs: 1000,
    start: ({ tm }, onProgress) => {
      const consumer = tm.consumer(TOPIC, { group: 'g', start: 'latest' })
      return consumer.run(() => consumer.commit().then(onProgress))
    },
  },
  { name: 'a worker', coordinator: STATE, withinMs: 1000, start: ({ tm }, onProgress) => tm.queue(TOPIC, { group: 'g' }).work(onProgress) },
  {
    name: 'a transaction',
    coordinator: TRANSACTION_STATE_TOPIC,
    withinMs: 1500,
    start: (client, onProgress) =>
      repeat(client, () => client.tm.transaction((tx) => tx.send(TOPIC, RECORD), { bufferBytes: 1 }).then(onProgress)),
  },
]

/** Makes a node other than the active controller the leader of the partition, and returns the replicas. */
async function placeLeader(s: Scenario): Promise<[number, number, number]> {
  const nodeIds = s.nodesByController as [number, number, number]
  await s.place(...nodeIds)
  return nodeIds
}

async function silence(s: Scenario, nodeId: number, fault: 'frozen' | 'unreachable'): Promise<void> {
  if (fault === 'frozen') s.node(nodeId).life?.process.pause()
  else
    s.cluster.split(
      [`n${nodeId}`],
      ['n1', 'n2', 'n3', 'app', 'c'].filter((host) => host !== `n${nodeId}`),
    )
  await s.until('the partition has a new leader', () => s.state.leader !== nodeId)
}

/** Writes to the partition through a client that does not prefer its leader. */
function keepWriting(s: Scenario, jobs: Jobs, nodeId: number): void {
  jobs.app.process.kill()
  const client = s.cluster.openClient('writer', nodeId)
  repeat(client, () => client.tm.producer().send(TOPIC, RECORD))
}

describe.each(['frozen', 'unreachable'] as const)('when the leader that also serves its metadata is %s', (fault) => {
  it.each(CLIENTS)('$name continues within $withinMs ms of the election', ({ coordinator, withinMs, start }) =>
    withJobs({ config: { sessionTimeoutMs: 1000, heartbeatIntervalMs: 200 } }, async (s, jobs) => {
      const nodeIds = await placeLeader(s)
      keepWriting(s, jobs, nodeIds[1])
      let count = 0
      void start(s.cluster.openClient('c', nodeIds[0]), () => {
        count++
      })
      await s.until('the client has started', () => count > 0)
      if (coordinator !== undefined) await jobs.place(coordinator, 0, nodeIds)
      await s.advance(1500)
      await silence(s, nodeIds[0], fault)
      const before = count
      await s.until('the client continues', () => count > before, withinMs)
    }),
  )
})

it('a wait for a result leaves a frozen node', () =>
  withJobs({}, async (s, jobs) => {
    const [frozen] = await placeLeader(s)
    const finish = Promise.withResolvers<void>()
    jobs.work(TOPIC, () => finish.promise)
    const id = await jobs.add('x')
    let result: unknown
    void openQueue(s.cluster.openClient('c', frozen).tm, TOPIC)
      .result(id, { onWarning() {} })
      .then((value) => (result = value))
    await s.advance(2000)
    await silence(s, frozen, 'frozen')
    finish.resolve()
    await s.until('the result has arrived', () => result === 'x', 1500)
  }))

/** Counts the requests of the client `c` from now on. */
function countRequests(s: Scenario): string[] {
  const paths: string[] = []
  s.cluster.network.hold(({ from, path, isAnswer }: CallMessage) => from === 'c' && !isAnswer && paths.push(path) < 0)
  return paths
}

it('a producer sends nothing more while its leader is only slow', () =>
  withJobs({}, async (s) => {
    const producer = s.cluster.openClient('c').tm.producer()
    await s.cluster.run(producer.send(TOPIC, RECORD))
    const held = s.cluster.network.hold(({ to, path }) => to === 'c' && path.includes('Log/Produce'))
    const sent = producer.send(TOPIC, RECORD)
    await s.advance(2000)
    const paths = countRequests(s)
    await s.advance(10_000)
    expect(paths).toEqual([])
    held.release()
    await s.cluster.run(sent)
  }))

it('a node that is cut off from the cluster does not draw group members away from the new coordinator', () =>
  withJobs({}, async (s, jobs) => {
    const nodeIds = await placeLeader(s)
    await s.cluster.run(jobs.app.client.call('findCoordinators', { groups: ['g'] }))
    await jobs.place(CONSUMER_OFFSETS_TOPIC, 0, nodeIds)
    s.cut(nodeIds[0], nodeIds.slice(1))
    await s.advance(3000)
    // Each client chooses its witnesses at random.
    const spies = Array.from({ length: 8 }, (_, at) => {
      const { tm, client } = s.cluster.openClient(`m${at}`, nodeIds[1])
      void tm.consumer(TOPIC, { group: `g${at}`, start: 'latest' }).run(() => {})
      return vi.spyOn(client, 'call')
    })
    await s.advance(500)
    for (const spy of spies) spy.mockClear()
    await s.advance(4000)
    expect(spies.flatMap(({ mock }) => mock.calls).filter(([name]) => name === 'findCoordinators')).toEqual([])
  }))

it('a metadata long poll does not delay the shutdown of a node', () =>
  withJobs({}, async (s) => {
    const { client } = s.cluster.openClient()
    const { metadataVersion } = await s.cluster.run(client.describeCluster())
    const request = { topics: [], all: false, create: [], current: false, afterVersion: metadataVersion + 1000, maxWaitMs: 60_000 }
    const poll = client
      .connection('n1:9092')
      .call('describeTopics', request, { timeoutMs: 60_000 })
      .catch((error: unknown) => error)
    await s.advance(100)
    await s.cluster.run(s.node(1).stop())
    expect(await s.cluster.run(poll)).toMatchObject({ code: 'SHUTTING_DOWN' })
  }))
