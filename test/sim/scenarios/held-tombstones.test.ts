/** A reader has seen a key, and then lags for longer than `delete.retention.ms` while the key is deleted. */
import { expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { NODE_ACCESS } from '../../../broker/access/access.ts'
import { healthWarnings } from '../../../broker/retention/monitoring.ts'
import { SIM_CONFIG } from '../cluster.ts'
import '../transaction-modules.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const OPTIONS = {
  config: { transactions: { ...SIM_CONFIG.transactions, statePartitions: 1 }, compactionCheckMs: 100, retentionCheckMs: 100 },
  configs: { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '200', 'delete.retention.ms': '300' },
}

function fixtureOf(s: Scenario) {
  const { tm } = s.cluster.openClient()
  const producer = tm.producer()
  const write = (key: string, value: string | null) => s.cluster.run(producer.send(TOPIC, { key, value }))
  s.acceptDeletion()
  return {
    tm,
    write,
    /** Compacts for ten times `delete.retention.ms`, and returns whether each replica has removed a tombstone. */
    async compact(): Promise<boolean[]> {
      for (let round = 0; round < 10; round++) {
        await write('filler', 'x')
        await s.advance(300)
      }
      return s.cluster.nodes.map((node) => s.replicaOn(node).log.compactor.expiredBelow > 0)
    },
  }
}

type Reader = (s: Scenario, fixture: ReturnType<typeof fixtureOf>) => Promise<() => Promise<unknown>>

/** Each reads the first record and stops. It returns the function that makes it catch up. */
const READERS: Record<string, Reader> = {
  async 'consumer group lagging'({ admin }) {
    await admin.groups.resetOffsets('lagging', { offsets: [{ topic: TOPIC, partition: 0, offset: 1 }] })
    return () => admin.groups.resetOffsets('lagging', 'latest')
  },
  async 'the unfinished jobs of group lagging'({ admin }, { tm }) {
    for await (const job of tm.queue(TOPIC, { group: 'lagging' }).receive()) {
      await job.ack()
      break
    }
    return () => admin.queues.delete({ topic: TOPIC, group: 'lagging' })
  },
  async 'route lagging'({ admin }) {
    await admin.createTopic('copies', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
    await admin.routes.create('lagging', { from: TOPIC, to: 'copies' })
    while ((await admin.routes.describe('lagging')).copied === 0);
    await admin.routes.pause('lagging')
    return () => admin.routes.resume('lagging')
  },
}

it.each(Object.entries(READERS))('every replica keeps a tombstone for %s', (name, read) =>
  play(OPTIONS, async (s) => {
    const fixture = fixtureOf(s)
    const warnings = () => healthWarnings(NODE_ACCESS, s.leader.life?.inside?.broker() as Broker)
    await fixture.write('token', 'valid')
    const catchUp = await s.cluster.run(read(s, fixture))
    await fixture.write('token', null)
    expect(await fixture.compact()).toEqual([false, false, false])
    expect(warnings()).toMatchObject([{ code: 'RETENTION_HELD', message: expect.stringContaining(name) }])
    await s.cluster.run(catchUp())
    expect(await fixture.compact()).toEqual([true, true, true])
    expect(warnings()).toEqual([])
  }),
)

it('a consumer without a group fails if a tombstone expires ahead of it, but not for one that was gone when it started', () =>
  play(OPTIONS, async (s) => {
    const { tm, write, compact } = fixtureOf(s)
    const open = () => tm.consumer(TOPIC, { start: 'earliest', end: 'now', prefetchBytes: '64KiB', fetchBytes: '64KiB' })
    await write('token', 'valid')
    for (let n = 0; n < 4; n++) await write(`large ${n}`, 'x'.repeat(300_000))
    await write('token', null)
    const lagging = open()[Symbol.asyncIterator]()
    expect(String((await s.cluster.run(lagging.next())).value?.key)).toBe('token')
    expect(await compact()).toEqual([true, true, true])
    const rest = Array.fromAsync({ [Symbol.asyncIterator]: () => lagging })
    await expect(s.cluster.run(rest)).rejects.toMatchObject({ code: 'OFFSET_OUT_OF_RANGE', message: expect.stringContaining('tombstone') })
    expect((await s.cluster.run(Array.fromAsync(open()))).map(({ key }) => String(key))).not.toContain('token')
  }))

it('a consumer without a group fails if it reads a deleted key from a new leader, whose tombstone then expires', () =>
  play(OPTIONS, async (s) => {
    const { tm, write, compact } = fixtureOf(s)
    const writeLarge = async (name: string): Promise<void> => {
      for (let n = 0; n < 4; n++) await write(`${name} ${n}`, 'x'.repeat(300_000))
    }
    const [next] = s.followers
    const resumeCompaction = s.replicaOn(next).log.compactor.limit(0)
    await writeLarge('before')
    await write('token', 'valid')
    await writeLarge('after')
    await write('token', null)
    expect(await compact()).toEqual(s.cluster.nodes.map((node) => node !== next))
    const lagging = tm
      .consumer(TOPIC, { start: 'earliest', end: 'now', prefetchBytes: '64KiB', fetchBytes: '64KiB' })
      [Symbol.asyncIterator]()
    const nextKey = async (): Promise<string> => String((await s.cluster.run(lagging.next())).value?.key)
    expect(await nextKey()).toBe('before 0')
    await s.lead(next.nodeId)
    for (const key of ['before 1', 'before 2', 'before 3', 'token']) expect(await nextKey()).toBe(key)
    resumeCompaction()
    expect(await compact()).toEqual([true, true, true])
    const keys = Array.fromAsync({ [Symbol.asyncIterator]: () => lagging }, ({ key }) => String(key))
    await expect(s.cluster.run(keys)).rejects.toMatchObject({ code: 'OFFSET_OUT_OF_RANGE', message: expect.stringContaining('tombstone') })
  }))
