/** The expiry of a subject's cached ids. */
import { expect, it, vi } from 'vitest'
import type { IdSource } from '../../../broker/schemas/validation/id-sources.ts'
import { SubjectIds } from '../../../broker/schemas/validation/subject-ids.ts'
import { nodeRuntime } from '../../../runtime/node.ts'

async function cached() {
  const { clock, timers } = nodeRuntime()
  const monotonic = vi.fn(() => 0)
  const list = vi.fn<IdSource['list']>(async () => ({ ids: [1] }))
  const runtime = { clock: { ...clock, monotonic }, timers }
  const subject = new SubjectIds('s', { runtime, source: { intervalMs: 0, list }, closed: new AbortController().signal, report: () => {} })
  await subject.refresh(60_000)
  return { subject, list, monotonic }
}

it.for([20_000, 30_000])('drops a deleted version, and delays a write only if the cache has expired (%i ms)', async (ageMs) => {
  const { subject, list, monotonic } = await cached()
  list.mockResolvedValue({ ids: [2] })
  monotonic.mockReturnValue(ageMs)
  expect(subject.renew() !== undefined).toBe(ageMs === 30_000)
  await expect.poll(() => [...subject.ids]).toEqual([2])
})

it('keeps using expired ids while the registry does not respond', async () => {
  const { subject, list, monotonic } = await cached()
  list.mockReturnValue(new Promise(() => {}))
  monotonic.mockReturnValue(30_000)
  await subject.renew()
  expect([subject.renew(), [...subject.ids]]).toEqual([undefined, [1]])
})

it('refuses no id because of a listing that may be outdated', async () => {
  const { subject, list } = await cached()
  list.mockResolvedValue({ ids: [2], error: new Error('no controller') })
  expect(await subject.refresh(60_000)).toMatchObject({ code: 'REGISTRY_UNAVAILABLE' })
  expect([...subject.ids]).toEqual([1, 2])
})
