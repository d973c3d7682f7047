/** Helpers for the tests of routes. */
import { expect } from 'vitest'
import type { RouteDescription } from '../../../client/admin/route-admin.ts'
import { type Tidemark, topic } from '../../../client/index.ts'

export const ORIGIN = 'tidemark-route-origin'

/** Waits until the route's description contains `expected`. */
export function untilRoute(tm: Tidemark, name: string, expected: Partial<Record<keyof RouteDescription, unknown>>): Promise<void> {
  return expect.poll(() => tm.admin.routes.describe(name), { interval: 20 }).toMatchObject(expected)
}

export async function send(tm: Tidemark, name: string, ...values: readonly string[]): Promise<void> {
  await using producer = tm.producer()
  await Promise.all(values.map((value) => producer.send(name, { key: 'k', value })))
}

/** Reads all committed records of a topic, as bytes. Waits for open transactions, whose marker may reach the route's group first. */
export async function recordsOf(tm: Tidemark, name: string) {
  const isStable = async (): Promise<boolean> =>
    (await tm.admin.offsets(name)).every(({ logEnd, highWatermark, lastStableOffset = highWatermark }) => lastStableOffset === logEnd)
  await expect.poll(isStable, { interval: 20 }).toBe(true)
  await using consumer = tm.consumer(topic(name, { key: 'bytes', value: 'bytes' }), { start: 'earliest', end: 'now' })
  return await Array.fromAsync(consumer)
}

export async function valuesOf(tm: Tidemark, name: string): Promise<string[]> {
  return (await recordsOf(tm, name)).map(({ value }) => String(value))
}
