/** Fairness between a client that consumes or produces as fast as it can and the other clients. */
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { PartitionDescription, Tidemark } from '../../../client/index.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import { hammer } from '../hammer.ts'
import { showFigures, usePlace, valuesIn } from '../support.ts'

const place = usePlace()

/** The number of records that a second application produces and consumes while the first client floods the node. */
const OTHERS = 200
const HOT_RECORDS = 500

async function threeNodes(): Promise<{ tm: Tidemark; cluster: ClusterProcess; leader: string }> {
  const cluster = await ClusterProcess.start(join(await place.directory(), 'cluster'))
  place.after(() => cluster.stop('SIGKILL'))
  const tm = await place.connect(cluster.addresses)
  // Put both topics on the same leader, so that they compete.
  for (const topic of ['hot', 'other']) {
    await tm.admin.createTopic(topic, { partitions: 1, replicas: 3 })
    await tm.admin.cluster.reassign(topic, 0, [1, 2, 3])
    await expect.poll(async () => (await partitionOf(tm, topic)).leader, { timeout: 30_000 }).toBe(1)
  }
  return { tm, cluster, leader: cluster.addresses[0] as string }
}

async function partitionOf(tm: Tidemark, topic: string): Promise<PartitionDescription> {
  return (await tm.admin.describeTopic(topic)).partitions[0] as PartitionDescription
}

/** Waits for a full ISR, because a replica may fall behind on an overloaded machine. */
async function isWhole(tm: Tidemark): Promise<void> {
  for (const topic of ['hot', 'other'])
    await expect.poll(async () => (await partitionOf(tm, topic)).isr.length, { timeout: 30_000 }).toBe(3)
}

/** Runs a second application, which produces to the topic `other` and consumes all of its records. */
async function others(addresses: readonly string[]): Promise<void> {
  const tm = await place.connect(addresses)
  const following = (async () => {
    const values: string[] = []
    for await (const { value } of tm.consumer('other', { start: 'earliest' })) {
      values.push(String(value))
      if (values.length === OTHERS) return values
    }
    return values
  })()
  const producer = tm.producer()
  const sent = Array.from({ length: OTHERS }, (_, n) => `${n}`)
  for (const value of sent) await producer.send('other', { value })
  expect(await following).toEqual(sent)
}

describe('E13 fairness', () => {
  it('a consumer that floods one partition with one-byte fetches blocks neither other clients nor replication', async (context) => {
    const { tm, cluster, leader } = await threeNodes()
    // Keep the batches small, because a one-byte fetch returns one whole batch.
    const producer = tm.producer({ batchBytes: '1KiB' })
    await Promise.all(Array.from({ length: HOT_RECORDS }, (_, n) => producer.send('hot', { value: `${n}`.padEnd(900, 'x') })))
    const hot = hammer(leader, 'hot', HOT_RECORDS)
    place.after(() => hot.close())
    await expect.poll(() => hot.answerCount, { timeout: 30_000 }).toBeGreaterThan(1000)
    const before = hot.answerCount
    await others(cluster.addresses)
    const meanwhile = hot.answerCount - before
    expect(hot.byteCount).toBeGreaterThan(0)
    expect(meanwhile).toBeGreaterThan(OTHERS)
    await isWhole(tm)
    showFigures(context, `${meanwhile} answers to the one while ${OTHERS} records of others were replicated and read`)
  })

  it('a producer that floods one partition blocks neither other clients nor replication', async (context) => {
    const { tm, cluster } = await threeNodes()
    const stop = new AbortController()
    const value = Buffer.alloc(20_000, 7)
    const flood = (async () => {
      const producer = tm.producer()
      let count = 0
      // Sends wait when the client's buffer is full.
      for (const sends: Promise<unknown>[] = []; !stop.signal.aborted; count++) {
        sends.push(producer.send('hot', { value }))
        if (sends.length === 500) await Promise.all(sends.splice(0))
      }
      await producer.flush()
      return count
    })()
    await expect.poll(async () => (await tm.admin.offsets('hot'))[0]?.highWatermark, { timeout: 30_000 }).toBeGreaterThan(500n)
    await others(cluster.addresses)
    stop.abort()
    const flooded = await flood
    expect(await valuesIn(tm, 'hot')).toHaveLength(flooded)
    await isWhole(tm)
    showFigures(context, `${flooded} records of 20 KB into one partition while ${OTHERS} of others were replicated and read`)
  })
})
