import { expect, it } from 'vitest'
import { RedirectBackoff, supportsFollowerReads } from '../../../broker/records/read-replicas.ts'
import { versionWithLevel } from '../../../controller/metadata/feature-levels.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'

it('disables follower reads while a node has an older version', () => {
  const imageOf = (...versions: string[]) =>
    ({ nodes: new Map(versions.map((version, at) => [at, { version }])) }) as unknown as MetadataImage
  const current = versionWithLevel('0.3.0')
  expect(supportsFollowerReads(imageOf(current, '0.2.0+level.6'))).toBe(false)
  expect(supportsFollowerReads(imageOf(current, current))).toBe(true)
})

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
