import { expect, it } from 'vitest'
import { RedirectBackoff } from '../../../broker/records/read-replicas.ts'

it('backs off for longer each time that a consumer returns without progress', () => {
  const backoff = new RedirectBackoff()
  const redirectedAt = Array.from({ length: 800 }, (_, second) => second).filter((second) => backoff.tryRedirect(5, true, second * 1000))
  expect(redirectedAt).toEqual([0, 3, 12, 45, 174, 475, 776])
})

it('redirects a consumer again at once if it has made progress, or was idle', () => {
  const backoff = new RedirectBackoff()
  expect([backoff.tryRedirect(5, true, 0), backoff.tryRedirect(6, true, 1), backoff.tryRedirect(6, false, 300_000)]).toEqual([
    true,
    true,
    true,
  ])
})
