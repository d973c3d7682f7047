import { describe, expect, it } from 'vitest'
import { matchQuota, type QuotaCaller, Quotas, quotaKey } from '../../../broker/access/quotas.ts'
import type { AccessEntry } from '../../../controller/metadata/access.ts'
import { ManualTime } from '../../log/support.ts'

type Rate = readonly [user: string | undefined, clientId: string | undefined, bytesPerSecond: number]

function entriesOf(rates: readonly Rate[]): Map<string, AccessEntry> {
  return new Map(
    rates.map(([user, clientId, rate]) => [
      quotaKey(user, clientId),
      { $case: 'quota', value: { user, clientId, limits: { producer_byte_rate: rate, consumer_byte_rate: rate } } },
    ]),
  )
}

function caller(user: string, clientId?: string): QuotaCaller {
  return { access: { principal: `User:${user}` }, clientId }
}

/** Creates quotas and the clock that they use. */
function quotasOf(...rates: readonly Rate[]): { readonly quotas: Quotas; readonly time: ManualTime } {
  const time = new ManualTime()
  const now = (): number => time.nowMs
  return { quotas: new Quotas({ now, monotonic: now }, entriesOf(rates)), time }
}

describe('the applicable quota', () => {
  const all: readonly Rate[] = [
    ['ann', 'app', 1],
    ['ann', '', 2],
    ['ann', undefined, 3],
    ['', 'app', 4],
    ['', '', 5],
    ['', undefined, 6],
    [undefined, 'app', 7],
    [undefined, '', 8],
  ]

  it("follows Kafka's precedence: user and client, then user, then client, with names before defaults", () => {
    for (const [at] of all.entries()) {
      const left = entriesOf(all.slice(at))
      const quotaOf = (user: string | undefined, clientId: string | undefined) => {
        const entry = left.get(quotaKey(user, clientId))
        return entry?.$case === 'quota' ? entry.value : undefined
      }
      expect(matchQuota(quotaOf, 'producer_byte_rate', 'ann', 'app')?.bytesPerSecond).toBe(at + 1)
    }
  })

  it('is skipped if it does not limit the requested rate', () => {
    const quotaOf = (user: string | undefined) => ({ limits: user === undefined ? { producer_byte_rate: 5 } : { consumer_byte_rate: 1 } })
    expect(matchQuota(quotaOf, 'producer_byte_rate', 'ann', 'app')).toMatchObject({ bytesPerSecond: 5, user: undefined })
  })

  it('applies a default to each client separately', () => {
    const { quotas } = quotasOf([undefined, '', 100])
    quotas.count('producer_byte_rate', caller('ann', 'greedy'), 5000)
    expect(quotas.waitMs('producer_byte_rate', caller('ann', 'greedy'))).toBe(40_000)
    expect(quotas.waitMs('producer_byte_rate', caller('ann', 'modest'))).toBe(0)
  })

  it('is shared by all clients of a user', () => {
    const { quotas } = quotasOf(['ann', undefined, 100])
    quotas.count('producer_byte_rate', caller('ann', 'one'), 5000)
    expect(quotas.waitMs('producer_byte_rate', caller('ann', 'two'))).toBe(40_000)
    expect(quotas.waitMs('producer_byte_rate', caller('bob', 'one'))).toBe(0)
  })
})

describe('the throttle time', () => {
  it('depends on the excess, and ends when the average is back at the quota', () => {
    const { quotas, time } = quotasOf([undefined, 'app', 1000])
    const app = caller('ANONYMOUS', 'app')
    quotas.count('producer_byte_rate', app, 10_000)
    expect(quotas.refusal(app)).toBeUndefined()
    quotas.count('producer_byte_rate', app, 500)
    expect(quotas.refusal(app)).toMatchObject({ code: 'BUSY', retryAfterMs: 500, outcome: 'failed' })
    expect(quotas.throttledCount).toBe(1)
    time.advance(499)
    expect(quotas.waitMs('producer_byte_rate', app)).toBe(1)
    time.advance(1)
    expect(quotas.waitMs('producer_byte_rate', app)).toBe(0)
  })

  it('counts reads and writes separately', () => {
    const { quotas } = quotasOf([undefined, 'app', 1000])
    const app = caller('ANONYMOUS', 'app')
    quotas.count('consumer_byte_rate', app, 20_000)
    expect(quotas.refusal(app)).toBeUndefined()
    expect(quotas.waitMs('consumer_byte_rate', app)).toBe(10_000)
  })

  it('lets a consumer read one second of quota or its accumulated credit, and nothing while it is throttled', () => {
    const { quotas, time } = quotasOf([undefined, 'app', 1000])
    const app = caller('ANONYMOUS', 'app')
    expect(quotas.readableBytes(app)).toBe(10_000)
    quotas.count('consumer_byte_rate', app, 9900)
    expect(quotas.readableBytes(app)).toBe(1000)
    quotas.count('consumer_byte_rate', app, 1000)
    expect(quotas.readableBytes(app)).toBe(0)
    time.advance(900)
    expect(quotas.readableBytes(app)).toBe(1000)
  })

  it('is reset when the quota changes, and is zero when the quota is removed', () => {
    const { quotas } = quotasOf([undefined, 'app', 1])
    const app = caller('ANONYMOUS', 'app')
    quotas.count('producer_byte_rate', app, 1_000_000)
    const [[key, before] = []] = entriesOf([[undefined, 'app', 1]])
    const [[, after] = []] = entriesOf([[undefined, 'app', 1000]])
    quotas.apply([{ key: key as string, before, after }])
    expect(quotas.waitMs('producer_byte_rate', app)).toBe(0)
    quotas.count('producer_byte_rate', app, 1_000_000)
    quotas.apply([{ key: key as string, before: after, after: undefined }])
    expect(quotas.waitMs('producer_byte_rate', app)).toBe(0)
    expect(quotas.readableBytes(app)).toBe(Number.POSITIVE_INFINITY)
  })
})

it('divides a quota between the nodes of a machine', () => {
  const quotas = new Quotas({ now: () => 0, monotonic: () => 0 }, entriesOf([['ann', undefined, 4000]]), 4)
  quotas.count('producer_byte_rate', caller('ann'), 11_000)
  expect(quotas.waitMs('producer_byte_rate', caller('ann'))).toBe(1000)
})
