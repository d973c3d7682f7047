import { expect, it } from 'vitest'
import { Shard } from '../../../broker/coordinator/shard.ts'
import type { ShardLog } from '../../../broker/coordinator/shard-log.ts'
import * as decisions from '../../../broker/transactions/decisions.ts'
import { PRODUCERS } from '../../../broker/transactions/live-producer.ts'
import type { Marker } from '../../../broker/transactions/markers.ts'
import { TransactionShard } from '../../../broker/transactions/transaction-shard.ts'
import { nodeRuntime } from '../../../runtime/node.ts'

const client = { id: 'app', producerId: 5, epoch: 0 }
const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** A shard whose records are committed only when the test says so, with one open transaction. */
async function setUp() {
  const waiting: (() => void)[] = []
  const state = { written: 0, committed: 0, nowMs: 1, markers: [] as Marker[] }
  const log: ShardLog = {
    append: (records) => (state.written += records.length),
    whenCommitted: (offset, reached) => (offset <= state.committed ? reached(undefined) : void waiting.push(() => reached(undefined))),
    replay: async () => 0,
  }
  const clock = { now: () => state.nowMs, monotonic: () => state.nowMs }
  const stored = new Shard({ kind: PRODUCERS, partition: 0, log, clock, graceMs: () => 0, prepare: async () => {}, broken: () => {} })
  await stored.load()
  const shard = new TransactionShard(stored, {
    runtime: { ...nodeRuntime(), clock },
    time: { atLeast: clock.now, atMost: clock.now, isShared: false },
    sendMarkers: async (marker) => void state.markers.push(marker),
    decided: () => {},
  })
  const commit = async (): Promise<void> => {
    await turn()
    state.committed = state.written
    for (const release of waiting.splice(0)) release()
    await turn()
  }
  const participants = [{ kind: 'group', group: 'g' }] as const
  void shard.change('app', () => decisions.initProducer(undefined, { id: 'app', timeoutMs: 1000 }, { nowMs: 1, spareProducerId: 5 }))
  void shard.change('app', ({ current }) => decisions.registerParticipants(current, { ...client, participants, add: true }, 1))
  await commit()
  return { shard, state, commit }
}

it('sends markers only after the outcome is committed', async () => {
  const { shard, state, commit } = await setUp()
  void shard.change('app', ({ current }) => decisions.endTransaction(current, { ...client, commit: true, bumpsEpoch: false }, { nowMs: 1 }))
  await turn()
  shard.tick()
  await turn()
  expect(state.markers).toEqual([])
  await commit()
  expect(state.markers).toMatchObject([{ committed: true }])
  expect(shard.producers.get('app')?.current?.state).toBe('ended')
})

it('gives a final answer only after a write has proved that it is still the coordinator', async () => {
  const { shard, commit } = await setUp()
  const answers: unknown[] = []
  const inquiry = { producerId: 77, epoch: 0, participant: { kind: 'group', group: 'g' }, ageMs: 0, abandoned: false } as const
  const stale = { ...client, epoch: 1, commit: true, bumpsEpoch: true }
  void shard
    .change(shard.idOf(77), ({ current }) => ({ result: decisions.resolveInquiry(current, inquiry) }))
    .then((one) => answers.push(one))
  shard
    .change('app', ({ current }) => decisions.endTransaction(current, stale, { nowMs: 1 }))
    .catch((error: unknown) => answers.push(error))
  await turn()
  expect(answers).toEqual([])
  await commit()
  expect(answers).toMatchObject([{ pending: false }, { code: 'PRODUCER_FENCED' }])
})

it('aborts at the timeout, records the completion, and expires the producer after seven days', async () => {
  const { shard, state, commit } = await setUp()
  const at = async (nowMs: number): Promise<void> => {
    state.nowMs = nowMs
    shard.tick()
    void shard.expire(7 * 24 * 3_600_000)
    await commit()
  }
  await at(1000)
  expect(state.markers).toEqual([])
  await at(1001)
  expect(state.markers).toMatchObject([{ committed: false, nextEpoch: 1 }])
  await at(2001)
  expect([shard.watched.size, shard.idOf(5)]).toEqual([0, 'app'])
  await at(1001 + 7 * 24 * 3_600_000)
  expect([shard.producers.size, shard.idOf(5)]).toEqual([0, ''])
})

it('keeps an expired producer that is used again while others are being deleted', async () => {
  const { shard, state, commit } = await setUp()
  const init = (n: number): void =>
    void shard.change(`p${n}`, ({ current }) =>
      decisions.initProducer(current, { id: `p${n}`, timeoutMs: 1 }, { nowMs: state.nowMs, spareProducerId: 10 + n }),
    )
  for (let n = 0; n < 300; n++) init(n)
  state.nowMs = 500
  void shard.expire(100)
  init(299)
  await commit()
  expect([...shard.producers.keys()]).toEqual(['app', 'p299'])
})

it('refuses an end request from a connection that the client has replaced', async () => {
  const producer = (await setUp()).shard.producers.get('app')
  producer?.checkConnection(2)
  producer?.checkConnection(2)
  expect(() => producer?.checkConnection(1)).toThrow('a newer connection')
})
