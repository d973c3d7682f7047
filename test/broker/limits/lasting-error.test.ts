import { expect, it } from 'vitest'
import { LastingError } from '../../../broker/limits/lasting-error.ts'
import { TidemarkError } from '../../../protocol/errors.ts'

it('a retriable error blocks after the grace period, and any other error at once', () => {
  let nowMs = 0
  const error = new LastingError({ monotonic: () => nowMs }, 1000)
  const [transient, permanent] = [new TidemarkError('UNAVAILABLE'), new TidemarkError('CORRUPT_LOG')]
  error.failed(transient)
  nowMs = 999
  error.failed(transient)
  expect([error.last, error.blocking]).toEqual([transient, undefined])
  nowMs = 1000
  expect(error.blocking).toBe(transient)
  error.clear()
  error.failed(transient)
  expect(error.blocking).toBeUndefined()
  error.failed(permanent)
  expect(error.blocking).toBe(permanent)
})
