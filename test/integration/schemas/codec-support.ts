/** Schemas and helpers for the tests of the schema codecs. */
import type { ConsumerOptions, Tidemark, TopicRef } from '../../../client/index.ts'
import { avro, type SchemaCodec, type SchemaOptions } from '../../../client/schemas/index.ts'
import { avroRecord } from '../../support/registry.ts'

export interface Item {
  n: number
  note?: string
}

export const NOTE = { name: 'note', type: 'string', default: 'none' }
export const COMPACT = { partitions: 1, configs: { 'cleanup.policy': 'compact' } } as const

export function itemCodec(options: SchemaOptions = {}, ...fields: readonly (string | object)[]): SchemaCodec<Item> {
  return avro<Item>(avroRecord('Item', 'n', ...fields).schema, options)
}

/** An `Item` with this schema id. `n` must be below 64. */
export function framedItem(id: number, n: number): Buffer {
  return Buffer.of(0, 0, 0, id >> 8, id & 0xff, 2 * n)
}

export async function valuesOf<V>(
  tm: Tidemark,
  ref: TopicRef<unknown, V, never, never>,
  options: Partial<ConsumerOptions> = {},
): Promise<(V | null)[]> {
  return Array.fromAsync(tm.consumer(ref, { start: 'earliest', end: 'now', ...options }), ({ value }) => value)
}
