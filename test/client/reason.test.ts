/** Thrown values as failure reasons and as the text of warnings. */
import { expect, it } from 'vitest'
import { reasonWithCauses, summaryOf } from '../../client/reason.ts'

it('appends each cause once, even if the causes form a cycle', () => {
  const refused = new Error('connect ECONNREFUSED')
  const error = new TypeError('fetch failed', { cause: new AggregateError([refused]) })
  refused.cause = error
  expect(reasonWithCauses(error)).toBe('fetch failed: AggregateError: connect ECONNREFUSED')
  expect(summaryOf(error)).toMatch(/^TypeError: fetch failed: .*ECONNREFUSED, at .*reason\.test\.ts/)
})

it('omits thrown objects, query parameters and quoted JSON from a warning', async () => {
  const parseError = await Promise.resolve('secret')
    .then(JSON.parse)
    .catch((error: unknown) => error)
  const errors = [
    { value: 'secret' },
    new Error('query failed\nparams: secret'),
    new Error('no', { cause: { token: 'secret' } }),
    parseError,
  ]
  for (const error of errors) expect(summaryOf(error)).not.toContain('secret')
})
