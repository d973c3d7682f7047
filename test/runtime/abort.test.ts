import { getEventListeners } from 'node:events'
import { expect, it } from 'vitest'
import { linkAbort, withAnySignal } from '../../runtime/abort.ts'

const listenerCount = ({ signal }: AbortController): number => getEventListeners(signal, 'abort').length

it('aborts with the reason of the parent that aborts, and detaches from the others', () => {
  const [first, second] = [new AbortController(), new AbortController()]
  const { signal } = linkAbort(first.signal, undefined, second.signal)
  second.abort('closed')
  expect([signal.reason, listenerCount(first)]).toEqual(['closed', 0])
  expect([linkAbort(first.signal, second.signal).signal.reason, listenerCount(first)]).toEqual(['closed', 0])
})

it('leaves no listener on a long-lived signal after the work has succeeded or failed', async () => {
  const parent = new AbortController()
  expect(await withAnySignal([parent.signal], async () => listenerCount(parent))).toBe(1)
  await expect(withAnySignal([parent.signal], () => Promise.reject(new Error('failed')))).rejects.toThrow('failed')
  expect(listenerCount(parent)).toBe(0)
})
