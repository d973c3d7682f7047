import { expect, it } from 'vitest'
import { AddressLimits } from '../../../broker/limits/address-limits.ts'
import { ManualTime } from '../../log/support.ts'

function limitsOf(openMax: number, perSecondMax: number): { readonly limits: AddressLimits; readonly time: ManualTime } {
  const time = new ManualTime()
  const now = (): number => time.nowMs
  return { limits: new AddressLimits({ openMax, perSecondMax }, { now, monotonic: now }), time }
}

it('limits the open connections per address, without affecting other addresses', () => {
  const { limits } = limitsOf(2, 100)
  expect([limits.enter('a'), limits.enter('a')]).toEqual([undefined, undefined])
  expect(limits.enter('a')).toMatch(/^2 connections from one address are open/)
  expect(limits.enter('b')).toBeUndefined()
  limits.leave('a')
  expect(limits.enter('a')).toBeUndefined()
})

it('limits the connection rate per address, even if connections are closed immediately', () => {
  const { limits, time } = limitsOf(100, 3)
  const open = (): string | undefined => {
    const refusal = limits.enter('a')
    if (refusal === undefined) limits.leave('a')
    return refusal
  }
  expect([open(), open(), open()]).toEqual([undefined, undefined, undefined])
  expect(open()).toMatch(/^more than 3 new connections per second/)
  time.advance(1000)
  expect([open(), open(), open()]).toEqual([undefined, undefined, undefined])
  expect(open()).toBeDefined()
})
