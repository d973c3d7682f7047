/** Webhooks in the metadata. */
import { expect, it } from 'vitest'
import { applyBatch } from '../../controller/metadata/apply.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../controller/metadata/image.ts'
import { alterPush, type StoredSubscription } from '../../controller/metadata/webhooks.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import type { RequestOf } from '../../controller/requests/requests.ts'

const BILLING: StoredSubscription = {
  name: 'billing',
  topic: 'orders',
  url: 'https://example.com/hooks',
  filter: ['key=c1'],
  headers: { authorization: 'Bearer one' },
  concurrency: 10,
  attemptsMax: 10,
  timeoutMs: 15_000,
  backoffMs: 5000,
  secret: Buffer.alloc(32, 1),
  formerSecret: Buffer.alloc(0),
  formerUntilMs: 0,
  owner: 'User:app',
  ownerHost: '127.0.0.1',
  resumedMs: 0,
}

function altered(image: MetadataImage, request: Omit<RequestOf<'alterPush'>, 'name'>): MetadataImage {
  return applyBatch(image, image.version, { records: [...alterPush(image, { name: 'billing', ...request }).records] }).image
}

it('a webhook is stored until it is removed, and is restored from a snapshot', () => {
  const made = altered(EMPTY_IMAGE, { before: undefined, after: BILLING })
  expect([...made.pushes]).toEqual([['billing', BILLING]])
  expect([...imageFromSnapshot(imageToSnapshot(made)).pushes]).toEqual([['billing', BILLING]])
  expect(altered(made, { before: BILLING, after: undefined }).pushes.size).toBe(0)
})

it('a change based on stale metadata is rejected, and a duplicate change is applied once', () => {
  const made = altered(EMPTY_IMAGE, { before: undefined, after: BILLING })
  const changed = { ...BILLING, concurrency: 1 }
  const later = altered(made, { before: BILLING, after: changed })
  expect(() => alterPush(later, { name: 'billing', before: BILLING, after: { ...BILLING, concurrency: 2 } })).toThrow(
    'changed by a concurrent request',
  )
  expect(alterPush(later, { name: 'billing', before: BILLING, after: changed }).records).toEqual([])
  expect(() => alterPush(later, { name: 'billing', before: undefined, after: BILLING })).toThrow('changed by a concurrent request')
})
