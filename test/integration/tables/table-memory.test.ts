/** Compares the memory estimate of a table, which `maxBytes` limits, with the memory that it really occupies. */
import { expect, it } from 'vitest'
import { type Codec, json, topic } from '../../../client/index.ts'
import { TableEmitter } from '../../../client/table/events.ts'
import { TableFormat } from '../../../client/table/format.ts'
import { TableView } from '../../../client/table/view.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { collectGarbage } from '../../support/garbage.ts'

const slices: Codec<{ body: Buffer }> = { encode: ({ body }) => body, decode: (bytes) => ({ body: bytes.subarray(1) }) }

const CASES: readonly (readonly [name: string, count: number, codec: Codec<unknown> | 'string' | 'bytes', value: (n: number) => string])[] =
  [
    ['small JSON values', 125_000, json(), (n) => `{"id":${n},"plan":"free","active":true}`],
    ['arrays of empty objects', 3000, json(), () => `[${'{},'.repeat(99)}{}]`],
    ['objects with unique property names', 30_000, json(), (n) => `{"a${n}":1.5,"b${n}":"text number ${n}"}`],
    ['strings with one two-byte character', 10_000, 'string', (n) => `€${n}`.padEnd(1000, 'x')],
    ['small binary values', 50_000, 'bytes', (n) => `value ${n}`],
    ['large binary values', 5000, 'bytes', (n) => `${n}`.padEnd(3000)],
    ['values that reference their input', 30_000, slices, (n) => `${n}`.padEnd(200)],
  ]

async function usedBytes(): Promise<number> {
  // The second collection completes the release of array buffers.
  await collectGarbage()
  await collectGarbage()
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}

it.each(CASES)('the estimate for %s is close to the real memory usage', async (_name, count, codec, valueOf) => {
  const format = new TableFormat(topic('t', { key: 'string', value: codec }), { warnings: { warn() {} } })
  const view = new TableView(format, new TableEmitter(() => {}), {}, { runtime: nodeRuntime() })
  const before = await usedBytes()
  for (let offset = 0; offset < count; offset++) {
    const [key, value] = [Buffer.from(`user-${offset}`), Buffer.from(valueOf(offset))]
    void view.apply(0, { offset, timestampMs: 1.8e12 + offset, key, value, headers: [] })
  }
  const realBytes = (await usedBytes()) - before
  const ratio = view.contents.bytes / realBytes
  expect(view.contents.size).toBe(count)
  expect(ratio).toBeGreaterThan(0.9)
  expect(ratio).toBeLessThan(2)
  // The default limit holds a million small keys. Capacities are powers of two, so the usage scales exactly by eight.
  if (count === 125_000) expect(8 * view.contents.bytes).toBeLessThan(256 * 1024 * 1024)
})
