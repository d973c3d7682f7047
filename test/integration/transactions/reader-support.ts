/** A partition with committed, aborted, interleaved and open transactions, for the tests of the readers. */
import { expect } from 'vitest'
import type { ConsumerOptions, CreateTopicOptions, Tidemark } from '../../../client/index.ts'
import type { Deployment } from '../topologies.ts'
import { RawTransaction } from './support.ts'

/** The values below the last stable offset of `mixedTopic` that are not aborted. */
export const COMMITTED = ['plain-1', 'kept-1', 'kept-2', 'plain-2', 'kept-3']

/** The values of `mixedTopic` that become readable when its open transaction commits. */
export const BLOCKED = ['open', 'plain-3']

export const STORED = ['plain-1', 'kept-1', 'kept-2', 'aborted-1', 'plain-2', 'kept-3', 'aborted-2', 'aborted-3', ...BLOCKED]

/**
 * Creates a topic with this partition, and returns the open transaction. The last stable offset is 11, and the high watermark is 13.
 *
 * ```
 * 0 plain-1   1 kept-1   2 kept-2   3 aborted-1   4 plain-2   5 kept-3   6 aborted-2   7 (commit)   8 (abort)
 * 9 aborted-3   10 (abort)   11 open   12 plain-3
 * ```
 */
export async function mixedTopic(cluster: Deployment, topic: string, options: CreateTopicOptions = {}): Promise<RawTransaction> {
  await cluster.createTopic(topic, { partitions: 1, ...options })
  const [kept, aborted] = await Promise.all([RawTransaction.begin(cluster), RawTransaction.begin(cluster)])
  await using producer = cluster.tm.producer()
  await producer.send(topic, { value: 'plain-1' })
  await kept.send(topic, ['kept-1', 'kept-2'])
  await aborted.send(topic, ['aborted-1'])
  await producer.send(topic, { value: 'plain-2' })
  await kept.send(topic, ['kept-3'])
  await aborted.send(topic, ['aborted-2'])
  await finish(cluster, topic, kept, 'commit')
  await finish(cluster, topic, aborted, 'abort')
  await aborted.send(topic, ['aborted-3'])
  await finish(cluster, topic, aborted, 'abort')
  await kept.send(topic, ['open'])
  await producer.send(topic, { value: 'plain-3' })
  return kept
}

/** Ends the transaction, and waits until its marker is committed in the topic's only partition. */
export async function finish({ admin }: Deployment, topic: string, tx: RawTransaction, outcome: 'commit' | 'abort'): Promise<void> {
  const end = async (): Promise<number> => Number((await admin.admin.offsets(topic))[0]?.highWatermark)
  const before = await end()
  await tx[outcome]()
  await expect.poll(end, { interval: 10 }).toBeGreaterThan(before)
}

/** The values that a consumer gets from the topic now. */
export async function read(tm: Pick<Tidemark, 'consumer'>, topic: string, options: Partial<ConsumerOptions> = {}): Promise<string[]> {
  return (await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now', ...options }))).map(({ value }) => String(value))
}

/** Sets the group's committed offset in the topic's only partition. */
export async function commitAt({ admin }: Tidemark, group: string, topic: string, offset: number): Promise<void> {
  const results = await admin.groups.resetOffsets(group, { offsets: [{ topic, partition: 0, offset: BigInt(offset) }] })
  expect(results).toMatchObject([{ offset: BigInt(offset), isClamped: false }])
}

export async function lagOf({ admin }: Tidemark, group: string): Promise<unknown> {
  return (await admin.groups.describe(group)).partitions[0]
}

export const NO_LAG = { lag: 0n, lagMs: 0, noProgressMs: 0 }

/** Reads one page of records over HTTP. */
export async function httpPage(cluster: Deployment, path: string): Promise<{ values: string[]; next: string }> {
  const response = await cluster.fetch(path)
  expect(response.status).toBe(200)
  const { records, next } = (await response.json()) as { records: { value: string }[]; next: string }
  return { values: records.map(({ value }) => value), next }
}
