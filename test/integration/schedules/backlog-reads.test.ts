/** The cost of delivering many delayed records that are due at once. */
import { setTimeout } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { Router } from '../../../broker/records/router.ts'
import { PartitionLog } from '../../../log/partition-log.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { SCHEDULED_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { streamOf } from '../../support/random.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'

const COUNT = 4000
const HOUR_MS = 3_600_000

/** Fails the first write to each partition of the topic, at different times, as when its leaders move. */
function failFirstWrites(topic: string) {
  const toLeader = Reflect.get(Router.prototype, 'toLeader')
  const failed = new Set<number>()
  return vi.spyOn(Router.prototype, 'toLeader').mockImplementation(async function (this: Router, caller, target, call) {
    if (target.topic !== topic || failed.has(target.partition)) return toLeader.call(this, caller, target, call)
    await setTimeout(50 * failed.add(target.partition).size)
    throw new TidemarkError('NOT_LEADER')
  })
}

const CASES = [...TOPOLOGIES.map((topology) => ({ ...topology, fails: false })), { ...OPEN_NODE, name: 'after failed writes', fails: true }]

describe.each(CASES)('$name', ({ deploy, fails }) => {
  it('delivers records with random due times to many partitions in due order, and reads each only a few times', async () => {
    const cluster = await deploy()
    const { tm } = cluster
    await cluster.createTopic('mails', { partitions: 20 })
    const [chance, firstMs, padding] = [streamOf(1, 'due'), Date.now() + HOUR_MS, ' '.repeat(1000)]
    const records = Array.from({ length: COUNT }, (_, at) => {
      const dueMs = firstMs + Math.floor(chance() * HOUR_MS)
      return { key: `user-${at}`, value: `${dueMs}${padding}`, deliverAt: new Date(dueMs) }
    })
    await tm.producer().send('mails', records)
    using _ = fails ? failFirstWrites('mails') : undefined
    using read = vi.spyOn(PartitionLog.prototype, 'read')
    await cluster.restart(() => {
      for (const node of cluster.nodes) node.aheadMs = 3 * HOUR_MS
    })
    await expect.poll(() => tm.admin.delayed.count('mails')).toMatchObject({ waiting: 0, due: 0 })
    const results = read.mock.settledResults.filter((_, at) => (read.mock.contexts[at] as PartitionLog).topic === SCHEDULED_TOPIC)
    const readBytes = results.flatMap(({ type, value }) => (type === 'fulfilled' ? value : [])).reduce((sum, { length }) => sum + length, 0)
    // A coordinator that moves after the restart replays the log again.
    expect(readBytes / (COUNT * padding.length)).toSatisfy((times: number) => times > 1 && times < 12)

    const delivered = await Array.fromAsync(tm.consumer('mails', { start: 'earliest', end: 'now' }))
    expect(delivered.map(({ key }) => String(key)).sort()).toEqual(records.map(({ key }) => key).sort())
    for (const ofPartition of Map.groupBy(delivered, ({ partition }) => partition).values()) {
      const dueTimes = ofPartition.map(({ value }) => Number(String(value)))
      expect(dueTimes).toEqual(dueTimes.toSorted((a, b) => a - b))
    }
  })
})
