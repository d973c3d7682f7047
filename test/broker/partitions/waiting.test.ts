import { fc } from '../../support/properties.ts'
import { describe, expect, it } from 'vitest'
import { Acknowledgements } from '../../../broker/partitions/acknowledgements.ts'
import { ByteBudget } from '../../../broker/limits/backpressure.ts'
import { Deadlines } from '../../../broker/limits/deadlines.ts'
import { OffsetWaiters } from '../../../broker/partitions/offset-waiters.ts'
import { type ParkingPlace, Purgatory } from '../../../broker/partitions/purgatory.ts'
import { ResponseMemory, ResponseShare } from '../../../broker/limits/response-memory.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Clock, Timer, Timers } from '../../../runtime/runtime.ts'
import { collectGarbage } from '../../support/garbage.ts'

/** A manually advanced clock with timers. */
class VirtualTime implements Clock, Timers {
  nowMs = 0
  #pending: { atMs: number; run: () => void }[] = []

  now(): number {
    return this.nowMs
  }

  monotonic(): number {
    return this.nowMs
  }

  get pendingCount(): number {
    return this.#pending.length
  }

  after(delayMs: number, run: () => void): Timer {
    const entry = { atMs: this.nowMs + delayMs, run }
    this.#pending.push(entry)
    return {
      cancel: () => {
        this.#pending = this.#pending.filter((one) => one !== entry)
      },
    }
  }

  every(): Timer {
    return { cancel() {} }
  }

  nextTurn(run: () => void): void {
    this.after(0, run)
  }

  advanceTo(atMs: number): void {
    for (;;) {
      const next = this.#pending.filter((one) => one.atMs <= atMs).sort((a, b) => a.atMs - b.atMs)[0]
      if (next === undefined) break
      this.#pending = this.#pending.filter((one) => one !== next)
      this.nowMs = Math.max(this.nowMs, next.atMs)
      next.run()
    }
    this.nowMs = atMs
  }
}

describe('deadlines', () => {
  it('expire in order of time, never early, and not when removed', async () => {
    const step = fc.oneof(
      fc.record({ kind: fc.constant('add' as const), inMs: fc.nat(100) }),
      fc.record({ kind: fc.constant('remove' as const), which: fc.nat() }),
      fc.record({ kind: fc.constant('advance' as const), byMs: fc.nat(30) }),
    )
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 200 }), (steps) => {
        const time = new VirtualTime()
        const deadlines = new Deadlines(time, time)
        const live = new Set<{ atMs: number; expired: () => void }>()
        const expired: number[] = []
        for (const one of steps) {
          if (one.kind === 'add') {
            const deadline = {
              atMs: time.nowMs + one.inMs,
              expired: () => {
                live.delete(deadline)
                expired.push(deadline.atMs)
                expect(time.nowMs).toBeGreaterThanOrEqual(deadline.atMs)
              },
            }
            live.add(deadline)
            deadlines.add(deadline)
          } else if (one.kind === 'remove') {
            const victim = [...live][one.which % Math.max(1, live.size)]
            if (victim !== undefined) {
              live.delete(victim)
              deadlines.remove(victim)
            }
          } else {
            time.advanceTo(time.nowMs + one.byMs)
            for (const deadline of live) expect(deadline.atMs).toBeGreaterThan(time.nowMs)
          }
          expect(deadlines.size).toBe(live.size)
          expect(time.pendingCount).toBeLessThanOrEqual(1)
        }
        expect(expired).toEqual([...expired].sort((a, b) => a - b))
      }),
    )
  })
})

describe('acknowledgements that wait for an offset', () => {
  it('are released in order, up to the offset reached', () => {
    const waiters = new OffsetWaiters()
    const told: number[] = []
    for (const offset of [3, 5, 5, 9]) waiters.add(offset, 100, (error) => told.push(error === undefined ? offset : -offset))
    waiters.release(5)
    expect(told).toEqual([3, 5, 5])
    waiters.rejectFrom(5, new TidemarkError('DISK_FULL'))
    expect(told).toEqual([3, 5, 5, -9])
    expect(waiters.size).toBe(0)
  })

  it('do not retain a released callback while later ones wait', async () => {
    const waiters = new OffsetWaiters()
    const add = (offset: number): WeakRef<object> => {
      const reached = (): void => {}
      waiters.add(offset, 100, reached)
      return new WeakRef(reached)
    }
    const callbacks = [add(1), add(2)]
    waiters.release(1)
    await collectGarbage()
    expect(callbacks.map((callback) => callback.deref() !== undefined)).toEqual([false, true])
    expect(waiters.size).toBe(1)
  })

  it('expire one by one, whatever their order', () => {
    const waiters = new OffsetWaiters()
    const told: string[] = []
    waiters.add(3, 50, (error) => told.push(`3 ${error?.code}`))
    waiters.add(5, 10, (error) => told.push(`5 ${error?.code}`))
    waiters.expire(20, () => new TidemarkError('REQUEST_TIMED_OUT'))
    expect(told).toEqual(['5 REQUEST_TIMED_OUT'])
    waiters.release(3)
    expect(told.at(-1)).toBe('3 undefined')
  })

  it('for a duplicate wait with the original batch, even if later ones are already waiting', () => {
    const waiters = new OffsetWaiters()
    const told: number[] = []
    waiters.add(10, 100, () => told.push(10))
    waiters.add(4, 100, () => told.push(4))
    waiters.release(4)
    expect(told).toEqual([4])
  })
})

it('report all bytes for any number of uncommitted appends', () => {
  const acks = new Acknowledgements()
  for (let endOffset = 1; endOffset <= 5000; endOffset++) acks.appended(endOffset, 10)
  expect([acks.committed(500), acks.committed(5000), acks.committed(5000)]).toEqual([5000, 45_000, 0])
})

describe('parked fetches', () => {
  function place(): ParkingPlace {
    return { parked: new Set() }
  }

  it('complete when enough bytes are committed, over all their partitions', () => {
    const time = new VirtualTime()
    const purgatory = new Purgatory(time, time, 10)
    const [a, b] = [place(), place()]
    let completed = 0
    const fetch = purgatory.park([a, b], 100, 1000, () => completed++)
    fetch.bytesCommitted(60)
    expect(completed).toBe(0)
    fetch.bytesCommitted(40)
    expect([completed, a.parked.size, b.parked.size, purgatory.parkedCount]).toEqual([1, 0, 0, 0])
    fetch.bytesCommitted(100)
    time.advanceTo(2000)
    expect(completed).toBe(1)
  })

  it('stay parked while they push, and combine the further commits of an event loop turn', () => {
    const time = new VirtualTime()
    const purgatory = new Purgatory(time, time, 10)
    const events: string[] = []
    const fetch = purgatory.park([place()], 1, 1000, () => events.push('complete'))
    fetch.push = () => events.push('push') > 0
    for (let count = 0; count < 5; count++) fetch.bytesCommitted(1)
    expect(events).toEqual(['push'])
    time.advanceTo(1)
    expect(events.splice(0)).toEqual(['push', 'push'])
    for (let count = 0; count < 5; count++) fetch.bytesCommitted(1)
    fetch.wake()
    time.advanceTo(2)
    expect(events).toEqual(['push', 'complete'])
  })

  it('complete at their deadline, unless they were removed', () => {
    const time = new VirtualTime()
    const purgatory = new Purgatory(time, time, 10)
    const completed: string[] = []
    purgatory.park([place()], 1, 500, () => completed.push('late'))
    purgatory.remove(purgatory.park([place()], 1, 100, () => completed.push('forgotten')))
    time.advanceTo(499)
    expect(completed).toEqual([])
    time.advanceTo(500)
    expect(completed).toEqual(['late'])
    expect(time.pendingCount).toBe(0)
  })

  it('are bounded in number', () => {
    const time = new VirtualTime()
    const purgatory = new Purgatory(time, time, 1)
    purgatory.park([place()], 1, 500, () => {})
    expect(() => purgatory.park([place()], 1, 500, () => {})).toThrow(expect.objectContaining({ code: 'BUSY', retriable: true }))
  })
})

describe('a byte budget', () => {
  it('admits what fits, always admits one request when empty, and returns a retry delay', () => {
    const time = new VirtualTime()
    const budget = new ByteBudget('test bytes', 100, time)
    expect(budget.fits(500)).toBe(true)
    budget.take(80)
    expect(budget.fits(20)).toBe(true)
    expect(budget.fits(21)).toBe(false)
    const refusal = budget.refuse(21)
    expect(refusal).toMatchObject({ code: 'BUSY', outcome: 'failed', retriable: true })
    expect(refusal.retryAfterMs).toBeGreaterThan(0)
    budget.release(80)
    expect(budget.usedBytes).toBe(0)
  })

  it('warns once at 70 %, and again only after usage has dropped', () => {
    const time = new VirtualTime()
    const warnings: string[] = []
    const log = { debug() {}, info() {}, warn: (event: string) => warnings.push(event), error() {} }
    const budget = new ByteBudget('test bytes', 100, time, log)
    budget.take(69)
    expect(warnings).toEqual([])
    budget.take(1)
    budget.release(10)
    budget.take(10)
    expect(warnings).toEqual(['backpressure.near'])
    budget.release(70)
    budget.take(75)
    expect(warnings).toHaveLength(2)
  })

  it('does not favour new requests over waiting ones', async () => {
    const budget = new ByteBudget('test bytes', 100, new VirtualTime())
    const wait = (bytes: number): unknown => budget.whenRoom(bytes, () => budget.take(bytes))
    budget.take(90)
    expect(budget.isOpen).toBe(true)
    for (let count = 0; count < 3; count++) wait(20)
    expect(budget.isOpen).toBe(false)
    budget.release(30)
    await Promise.resolve()
    expect(budget.usedBytes).toBe(100)
    let aheadBytes = 0
    for (; budget.isOpen; aheadBytes += 10) {
      budget.release(10)
      budget.takeAhead(10)
    }
    expect(aheadBytes, 'two were let in').toBe(40)
  })

  it('admits waiters in order, each as soon as it fits', async () => {
    const budget = new ByteBudget('test bytes', 100, new VirtualTime())
    const letIn: string[] = []
    const wait = (name: string, bytes: number): (() => void) =>
      budget.whenRoom(bytes, () => {
        letIn.push(name)
        budget.take(bytes)
      })
    budget.take(100)
    wait('large', 80)
    const giveUp = wait('gives up', 50)
    wait('small', 10)
    budget.release(50)
    await Promise.resolve()
    expect(letIn).toEqual([])
    budget.release(50)
    expect(letIn).toEqual([])
    await Promise.resolve()
    expect(letIn).toEqual(['large'])
    giveUp()
    await Promise.resolve()
    expect(letIn).toEqual(['large', 'small'])
    expect(budget.usedBytes).toBe(90)
  })
})

describe('response memory', () => {
  it('queues fetches while a connection or the node has too much unsent data', () => {
    const node = new ResponseMemory(100)
    const [one, other] = [new ResponseShare(node, 60), new ResponseShare(node, 60)]
    const order: string[] = []
    one.whenRoom(() => order.push('first'))
    one.take(60)
    one.whenRoom(() => order.push('second'))
    other.whenRoom(() => {
      order.push('other')
      other.take(60)
    })
    expect(order).toEqual(['first', 'other'])
    one.release(30)
    expect(order).toEqual(['first', 'other', 'second'])
    other.release(10)
    one.take(20)
    other.whenRoom(() => order.push('node full'))
    expect(order).toHaveLength(3)
    one.release(50)
    expect(order.at(-1)).toBe('node full')
    other.release(50)
    expect(node.usedBytes).toBe(0)
  })

  it('lets a connection with no unsent data make small reads while others exhaust the node budget', () => {
    const node = new ResponseMemory(100)
    const [idle, reader] = [new ResponseShare(node, 1000), new ResponseShare(node, 1000)]
    idle.take(100)
    const allowed: number[] = []
    const read = (): void => {
      allowed.push(reader.responseBytesMax)
      reader.take(10)
    }
    for (let i = 0; i < 3; i++) reader.whenRoom(read)
    expect(allowed).toEqual([256 * 1024])
    reader.release(10)
    expect(allowed).toEqual([256 * 1024, 256 * 1024])
    idle.release(100)
    expect(allowed.at(-1)).toBe(Number.POSITIVE_INFINITY)
    expect(node.waiting.size).toBe(0)
  })
})
