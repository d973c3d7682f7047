/** Generates the benchmark records, and produces and consumes them as fast as the client can. */
import type { CompressionName, Durability, Tidemark } from '../../client/index.ts'
import { MIB, timed } from './harness.ts'

export interface Load {
  readonly recordBytes: number
  readonly recordCount: number
  readonly batchBytes: number
  readonly compression?: CompressionName
}

/** The workload's name in results, such as `fsync, 1 KiB records, 64 KiB batches, zstd`. */
export function nameOf(durability: Durability, { recordBytes, batchBytes, compression }: Omit<Load, 'recordCount'>): string {
  const parts = [durability, `${sizeOf(recordBytes)} records`, `${Math.round(batchBytes / 1024)} KiB batches`]
  return [...parts, ...(compression === undefined ? [] : [compression])].join(', ')
}

export function sizeOf(recordBytes: number): string {
  return recordBytes === 1024 ? '1 KiB' : `${recordBytes} B`
}

/** Bytes of distinct values before they repeat. Repetition within a batch would compress unrealistically well. */
const DISTINCT_BYTES = MIB

const made = new Map<number, readonly Buffer[]>()

/**
 * Returns record values of the given size that resemble application events. They are deterministic and cached. zstd compresses them to 20
 * to 25%.
 */
export function valuesOf(bytes: number): readonly Buffer[] {
  const known = made.get(bytes) ?? makeValues(bytes)
  made.set(bytes, known)
  return known
}

function makeValues(bytes: number): readonly Buffer[] {
  const words = [
    'order',
    'customer',
    'paid',
    'shipped',
    'cancelled',
    'amount',
    'warehouse',
    'express',
    'returned',
    'invoice',
    'berlin',
    'lisbon',
  ]
  let state = 42
  const next = (below: number): number => {
    state = (Math.imul(state, 1_103_515_245) + 12_345) & 0x7fffffff
    return (state >>> 8) % below
  }
  return Array.from({ length: Math.ceil(DISTINCT_BYTES / bytes) }, () => {
    let text = ''
    while (text.length < bytes) text += `{"${words[next(words.length)]}":"${words[next(words.length)]}","n":${next(1_000_000)}},`
    return Buffer.from(text.slice(0, bytes))
  })
}

/** Sends the records; resolves when the last is acknowledged. */
export async function fill(
  tm: Tidemark,
  topic: string,
  { recordBytes, recordCount, batchBytes, compression = 'none' }: Load,
): Promise<void> {
  const values = valuesOf(recordBytes)
  await using producer = tm.producer({ batchBytes, compression, bufferBytes: '32MiB' })
  await producer.ready({ topic })
  for (let sent = 0; sent < recordCount; sent++) {
    const value = values[sent % values.length] as Buffer
    while (!producer.enqueue(topic, { value })) await producer.ready()
  }
  await producer.flush()
}

/** Produce throughput to a new topic, in MB/s of values, measured until the last acknowledgement. */
export async function produceMbs(
  tm: Tidemark,
  topic: string,
  load: Load,
  options: Parameters<Tidemark['admin']['createTopic']>[1] = {},
): Promise<number> {
  await tm.admin.createTopic(topic, { partitions: 1, ...options })
  const elapsedMs = await timed(() => fill(tm, topic, load))
  await tm.admin.deleteTopic(topic)
  return (load.recordBytes * load.recordCount) / 1e6 / (elapsedMs / 1000)
}

/** Consume throughput of a whole topic, in MB/s of values. */
export async function drainMbs(tm: Tidemark, topic: string): Promise<number> {
  let bytes = 0
  const elapsedMs = await timed(async () => {
    for await (const { messages } of tm.consumer(topic, { start: 'earliest', end: 'now' }).batches())
      for (const { raw } of messages) bytes += raw?.length ?? 0
  })
  return bytes / 1e6 / (elapsedMs / 1000)
}
