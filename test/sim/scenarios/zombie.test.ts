/** Tests of what clients receive from a stale leader, and from a partition that has lost records which they had already read. */
import { describe, expect, it } from 'vitest'
import { listOffsets, LATEST } from '../../../client/consumer/positions.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { FetchResponseMessage, ProduceResponseMessage } from '../../../protocol/grpc/log-codec.ts'
import { batchOf } from '../../log/support.ts'
import type { SimClient } from '../cluster.ts'
import { addressOf } from '../node.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const WAIT_MS = 2000

interface ProbeResult {
  readonly produce: string
  readonly fetch: string
  readonly fetchedBytes: number
}

/**
 * Sends a produce and a fetch request with `leaderEpoch` to a node. Each result is an error code, `ok`, or `nothing` if no response arrived
 * within `WAIT_MS`.
 */
async function probe(s: Scenario, { client }: SimClient, nodeId: number, leaderEpoch: number, offset: number): Promise<ProbeResult> {
  const connection = client.connection(addressOf(nodeId))
  let produced: ProduceResponseMessage | undefined
  let fetched: FetchResponseMessage | undefined
  const closed = (): void => {}
  const producing = connection.openProduce({ message: (message) => (produced = message), closed })
  const fetching = connection.openFetch({ message: (message) => (fetched = message), closed })
  const where = { topic: TOPIC, topicId: Buffer.alloc(0), partition: 0, leaderEpochPlusOne: leaderEpoch + 1 }
  producing.send({ correlationId: 1, acks: 0, timeoutMs: 60_000, partitions: [{ ...where, batch: batchOf(['x']) }] })
  const partitions = [{ ...where, lastEpochPlusOne: 0, suspect: false, offset, maxBytes: 0 }]
  fetching.send({ correlationId: 1, maxWaitMs: WAIT_MS / 2, minBytes: 1, maxBytes: 0, partitions })
  await s.advance(WAIT_MS)
  const [result] = fetched?.partitions ?? []
  return {
    produce: produced === undefined ? 'nothing' : (produced.partitions[0]?.error?.code ?? 'ok'),
    fetch: result === undefined ? 'nothing' : (result.error?.code ?? 'ok'),
    fetchedBytes: result?.batches.reduce((sum, batch) => sum + batch.length, 0) ?? 0,
  }
}

describe('a stale leader that is partitioned from the cluster', () => {
  it('commits nothing and serves no uncommitted record, and both leaders reject requests with a different epoch', () =>
    play({ nodeCount: 4 }, async (s) => {
      const [a, b, c, controller] = s.nodesByController as [number, number, number, number]
      await s.place(a, b, c)
      s.follow()
      await s.send(3)
      const old = s.state.leaderEpoch
      s.cut(a, [b, c, controller])
      await s.until('another leads', () => s.state.leader > 0 && s.state.leader !== a)
      await s.send(3)
      const { leader, leaderEpoch } = s.state
      const zombie = s.replicaOn(s.node(a))
      expect(zombie).toMatchObject({ isLeader: true, leaderEpoch: old })
      const { logEndOffset } = zombie.log
      const client = s.cluster.openClient()
      expect(await probe(s, client, a, old, 3)).toEqual({ produce: 'nothing', fetch: 'ok', fetchedBytes: 0 })
      expect(zombie.log.logEndOffset).toBe(logEndOffset + 1)
      // A fetch beyond the stale leader's log end must not get OFFSET_OUT_OF_RANGE, because the new leader may have committed records
      // there.
      expect(await probe(s, client, a, old, logEndOffset + 9)).toEqual({
        produce: 'nothing',
        fetch: 'OFFSET_NOT_AVAILABLE',
        fetchedBytes: 0,
      })
      expect(await probe(s, client, a, leaderEpoch, 3)).toEqual({
        produce: 'UNKNOWN_LEADER_EPOCH',
        fetch: 'UNKNOWN_LEADER_EPOCH',
        fetchedBytes: 0,
      })
      expect(await probe(s, client, leader, old, 3)).toEqual({
        produce: 'FENCED_LEADER_EPOCH',
        fetch: 'FENCED_LEADER_EPOCH',
        fetchedBytes: 0,
      })
      client.process.kill()
      s.cluster.network.heal()
      await s.untilInSync(a, b, c)
      expect(zombie).toMatchObject({ isLeader: false, leaderEpoch })
      expect(zombie.log.logEndOffset).toBe(6)
    }))

  it.each([
    { $case: 'beforeOffset', value: 6 },
    { $case: 'all', value: true },
  ] as const)('neither refuses nor confirms the deletion of records that it lacks: %j', (target) =>
    play({ nodeCount: 4 }, async (s) => {
      const [a, b, c, controller] = s.nodesByController as [number, number, number, number]
      await s.place(a, b, c)
      await s.send(3)
      s.acceptDeletion()
      await s.cluster.run(s.admin.deleteRecords(TOPIC, 0, 3))
      s.cut(a, [b, c, controller])
      await s.until('another leads', () => s.state.leader > 0 && s.state.leader !== a)
      await s.send(3)
      const { client } = s.cluster.openClient()
      const request = { partitions: [{ topic: TOPIC, topicId: Buffer.alloc(0), partition: 0, target }] }
      const deleteAt = async (nodeId: number) =>
        (await s.cluster.run(client.connection(addressOf(nodeId)).call('deleteRecords', request, { timeoutMs: 10_000 }))).partitions[0]
      expect(await deleteAt(a)).toMatchObject({ error: { code: 'OFFSET_NOT_AVAILABLE' } })
      expect(await deleteAt(s.state.leader)).toMatchObject({ error: undefined, logStartOffset: 6 })
    }),
  )
})

describe('the end offset of a partition', () => {
  it('is not taken from a stale leader, even if it is the only reachable node', () =>
    play({ nodeCount: 4 }, async (s) => {
      const [a, b, c, controller] = s.nodesByController as [number, number, number, number]
      await s.place(a, b, c)
      await s.send(1)
      const { client } = s.cluster.openClient()
      const end = (): Promise<(number | undefined)[]> => s.cluster.run(listOffsets(client, [{ topic: TOPIC, partition: 0 }], LATEST))
      expect(await end()).toEqual([1])
      await s.lead(b)
      await s.send(1)
      s.cut(b, [a, c, controller])
      await s.until('another leads', () => s.state.leader !== b && s.state.leader > 0)
      await s.lead(a)
      await s.send(1)
      // The client's cached leader has been node a throughout.
      expect(await end()).toEqual([3])
      for (const id of [a, c, controller]) s.node(id).kill()
      expect(s.replicaOn(s.node(b))).toMatchObject({ isLeader: true, highWatermark: 2 })
      await expect(end()).rejects.toMatchObject({ retriable: true })
    }))
})

describe('a log that was truncated by an unclean election and grew again', () => {
  it('fails a consumer that had read the lost records, even after the log has grown past its position', () =>
    play(
      { nodeCount: 5, controllerCount: 3, replicas: 2, configs: { 'min.insync.replicas': '1' }, config: { replicaLagMaxMs: 500 } },
      async (s) => {
        await s.place(4, 5)
        await s.send(5)
        s.cut(5, [4])
        await s.send(3)
        const { tm } = s.cluster.openClient('reader')
        const read: string[] = []
        let failure: TidemarkError | undefined
        const reading = tm
          .consumer(TOPIC, { start: 'earliest', onOutOfRange: 'earliest' })
          .run(({ value }) => void read.push(String(value)))
        reading.catch((error: unknown) => (failure = TidemarkError.from(error)))
        await s.until('it has read everything', () => read.length === 8)
        s.node(4).kill()
        await s.until('nobody leads', () => s.state.leader === -1)
        s.cluster.network.heal()
        s.acceptLoss()
        await s.cluster.run(s.admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true }))
        await s.until('the other one leads', () => s.cluster.partitionOf(s.node(5), TOPIC)?.isLeader === true)
        const producer = s.cluster.openClient('p2').tm.producer()
        for (let at = 0; at < 6; at++) await s.cluster.run(producer.send(TOPIC, { value: `other ${at}` }))
        expect(s.replicaOn(s.node(5)).log.logEndOffset).toBe(11)
        await s.until('the consumer has failed', () => failure !== undefined)
        expect(failure).toMatchObject({ code: 'LOG_TRUNCATED', retriable: false })
        expect(read).toHaveLength(8)
      },
    ))
})
