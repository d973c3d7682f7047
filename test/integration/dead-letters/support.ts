/** Helpers that create and read dead letters. */
import { expect } from 'vitest'
import { type DeadLetter, type DeadLetterOptions, type QueueName, Reject, type Tidemark } from '../../../client/index.ts'

/** Dead-letters every waiting job of the queue, and resolves when the dead letters are written. */
export async function rejectAll(tm: Tidemark, queue: QueueName, reasonOf: (offset: bigint) => string = () => 'failed'): Promise<void> {
  const ends = await tm.admin.offsets(queue.topic)
  const stop = new AbortController()
  const options = { concurrency: 500, signal: stop.signal, onError: () => {} }
  const working = tm.queue(queue.topic, { group: queue.group }).work(({ offset }) => Promise.reject(new Reject(reasonOf(offset))), options)
  const finished = async (): Promise<bigint[]> => (await tm.admin.queues.describe(queue)).map(({ startOffset }) => startOffset)
  await expect.poll(finished, { interval: 10 }).toEqual(ends.map(({ highWatermark }) => highWatermark))
  stop.abort()
  await working
}

/**
 * Builds a record that looks like a dead letter of the queue, which any producer could write. `claims` override its dead-letter headers.
 */
export function forgedLetter(
  { topic, group }: QueueName,
  { key, value = 'forged', ...claims }: Readonly<Record<string, string>> = {},
): { key?: string; value: string; headers: Record<string, string> } {
  const all = { topic, group, partition: '0', offset: '0', attempts: '1', reason: 'failed', count: '1', first: '0-0', ...claims }
  const headers = Object.fromEntries(Object.entries(all).map(([name, text]) => [`tidemark-dead-${name}`, text]))
  return { ...(key !== undefined && { key }), value, headers }
}

export async function lettersOf(tm: Tidemark, queue: QueueName, options: DeadLetterOptions = {}): Promise<DeadLetter[]> {
  const letters: DeadLetter[] = []
  await tm.admin.queues.deadLetters.list(queue, { ...options, onLetter: (letter) => void letters.push(letter) })
  return letters
}

/** The values in the topic, in the order of each partition. */
export async function valuesOf(tm: Tidemark, topic: string): Promise<string[]> {
  return (await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))).map(({ value }) => String(value))
}

export function numbered(count: number): { key: string; value: string }[] {
  return Array.from({ length: count }, (_, at) => ({ key: `k${at}`, value: `${at}` }))
}
