/** Members that are slow, suspended, disconnected or stuck, and the effect on their group. Runs on virtual time. */
import { describe, expect, it } from 'vitest'
import { notes } from './support.ts'
import { committedOf, join, outcomeOf, type Received, send, world } from './sim-support.ts'

const MINUTE = 60_000

/** Resolves after `ms` of virtual time. */
const sleep = ({ cluster }: Awaited<ReturnType<typeof world>>, ms: number): Promise<void> =>
  new Promise((resolve) => void cluster.time.after(ms, resolve))

describe('a handler that sleeps for ten minutes', () => {
  it('keeps its membership, and its commit succeeds', async () => {
    const w = await world()
    await send(w, 2)
    const { member } = join(w, 'slow')
    const events = notes(member)
    const values: string[] = []
    const run = outcomeOf(
      member.run(async ({ value }) => {
        await sleep(w, 10 * MINUTE)
        values.push(String(value))
      }),
    )
    await w.cluster.advance(10 * MINUTE + 5000)
    expect(values).toEqual(['0'])
    const { members } = await w.cluster.run(w.outside.tm.admin.groups.describe('billing'))
    expect(members).toMatchObject([{ memberId: member.memberId }])
    expect(members[0]?.silentMs).toBeLessThan(4000)
    expect([await committedOf(w), events, run.isOver]).toEqual([1, ['assigned orders-0'], false])
  })

  it('keeps its partition during a rebalance until the handler is done', async () => {
    const w = await world(2)
    await send(w, 1, 0)
    await send(w, 1, 1)
    const running = new Set<number>()
    const handled: string[] = []
    const handler =
      (name: string, ms: number) =>
      async ({ partition }: Received): Promise<void> => {
        expect(running.has(partition)).toBe(false)
        running.add(partition)
        await sleep(w, ms)
        running.delete(partition)
        handled.push(`${name} ${partition}`)
      }
    const slow = join(w, 'slow').member
    void slow.run(handler('slow', 2 * MINUTE), { concurrency: 2 })
    await w.cluster.until(() => running.size === 2, 5000)
    const quick = join(w, 'quick').member
    void quick.run(handler('quick', 10))
    await w.cluster.advance(MINUTE)
    await send(w, 1, 1, 1)
    await w.cluster.advance(2 * MINUTE)
    expect(handled).toEqual(['slow 0', 'slow 1', 'quick 1'])
    expect([await committedOf(w, 0), await committedOf(w, 1)]).toEqual([1, 2])
  })

  it('loses only that partition after the rebalance timeout; its signal aborts first, and its commit is rejected', async () => {
    const w = await world(2)
    await send(w, 1, 0)
    await send(w, 1, 1)
    const slow = join(w, 'slow', { rebalanceTimeout: '30s', stallTimeout: false }).member
    const events = notes(slow)
    const late: { isAborted?: boolean; code?: unknown } = {}
    const run = outcomeOf(
      slow.run(
        async (message, { signal }) => {
          if (message.partition === 0) return
          await sleep(w, 2 * MINUTE)
          late.isAborted = signal.aborted
          late.code = await message.commit().catch(({ code }: { code: unknown }) => code)
        },
        { concurrency: 2 },
      ),
    )
    await w.cluster.advance(5000)
    const handled: string[] = []
    void join(w, 'quick').member.run(({ partition, value }) => void handled.push(`${partition}: ${String(value)}`))
    await w.cluster.advance(MINUTE)
    expect(handled).toEqual(['1: 0'])
    await w.cluster.advance(2 * MINUTE)
    expect([late, run.isOver, events]).toEqual([
      { isAborted: true, code: 'STALE_MEMBER_EPOCH' },
      false,
      ['assigned orders-0 orders-1', 'revoked orders-1'],
    ])
  })
})

describe('a process that is suspended for longer than the session timeout', () => {
  it('loses its partitions, starts no work on them when it resumes, and its late commit is rejected', async () => {
    const w = await world()
    await send(w, 10)
    const { client, member } = join(w, 'stopped')
    const events = notes(member)
    const seen: string[] = []
    let late: unknown
    void member.run(async (message) => {
      seen.push(String(message.value))
      if (seen.length === 3) {
        // Wait until the earlier records are committed.
        await sleep(w, 1000)
        client.process.pause()
        await sleep(w, 2 * MINUTE)
        late = await message.commit().catch(({ code }: { code: unknown }) => code)
      }
    })
    await w.cluster.until(() => client.process.isPaused, 5000)
    const others: string[] = []
    const { member: other } = join(w, 'other')
    void other.run(({ value }) => void others.push(String(value)))
    await w.cluster.advance(MINUTE)
    expect(others).toEqual(['2', '3', '4', '5', '6', '7', '8', '9'])
    client.process.resume()
    await w.cluster.advance(2 * MINUTE)
    expect(late).toBe('STALE_MEMBER_EPOCH')
    expect([seen, await committedOf(w)]).toEqual([['0', '1', '2'], 10])
    expect(events.slice(0, 2)).toEqual(['assigned orders-0', 'lost orders-0'])
    // The member has rejoined.
    const { members } = await w.cluster.run(w.outside.tm.admin.groups.describe('billing'))
    expect(members).toHaveLength(2)
  })
})

describe('a process that was suspended', () => {
  it('checks for session expiry before it starts the next record, without waiting for the coordinator', async () => {
    const w = await world()
    await send(w, 5)
    const { client, member } = join(w, 'stopped')
    const seen: string[] = []
    void member.run(async ({ value }) => {
      seen.push(String(value))
      // This timer expires during the suspension, so it is the first event after the process resumes, before any heartbeat response.
      await new Promise<void>((resolve) => void client.process.timers.after(1000, resolve))
    })
    await w.cluster.until(() => seen.length === 1, 5000)
    client.process.pause()
    const others: string[] = []
    void join(w, 'other').member.run(({ value }) => void others.push(String(value)))
    await w.cluster.advance(MINUTE)
    client.process.resume()
    await w.cluster.advance(MINUTE)
    expect([seen, others]).toEqual([['0'], ['0', '1', '2', '3', '4']])
  })
})

describe('a member that crashes before it has read anything', () => {
  it('has committed the start position, so records produced in the meantime are read', async () => {
    const w = await world()
    await send(w, 3)
    const { client, member } = join(w, 'first', { start: 'latest' })
    member.on('assigned', () => client.process.kill())
    void member.run(() => {})
    await w.cluster.until(() => !client.process.isAlive, 5000)
    await send(w, 2, 0, 3)
    const values: string[] = []
    void join(w, 'second', { start: 'latest' }).member.run(({ value }) => void values.push(String(value)))
    await w.cluster.advance(MINUTE)
    expect(values).toEqual(['3', '4'])
  })
})

describe('a member that is cut off from its coordinator', () => {
  it('and regains its partition resumes it only after the previous handler finishes', async () => {
    const w = await world()
    await send(w, 2)
    const { client, member } = join(w, 'cut')
    const events = notes(member)
    const steps: string[] = []
    let count = 0
    void member.run(async ({ value }) => {
      const name = `${String(value)} (${count++})`
      steps.push(`begins ${name}`)
      if (count === 1) await sleep(w, 3 * MINUTE)
      steps.push(`ends ${name}`)
    })
    await w.cluster.until(() => steps.length === 1, 5000)
    w.cluster.split([client.process.host], ['n1'])
    await w.cluster.advance(MINUTE)
    w.cluster.network.heal()
    await w.cluster.advance(MINUTE)
    expect([events, steps]).toEqual([['assigned orders-0', 'lost orders-0'], ['begins 0 (0)']])
    await w.cluster.advance(2 * MINUTE)
    expect(steps).toEqual(['begins 0 (0)', 'ends 0 (0)', 'begins 0 (1)', 'ends 0 (1)', 'begins 1 (2)', 'ends 1 (2)'])
  })

  it('stops before another member starts, and rejoins when it can', async () => {
    const w = await world()
    const { client, member } = join(w, 'cut')
    const events = notes(member)
    const seen: string[] = []
    void member.run(({ value }) => void seen.push(String(value)))
    await send(w, 2)
    await w.cluster.until(() => seen.length === 2, 5000)
    const { member: other } = join(w, 'other')
    const begun: number[] = []
    other.on('assigned', () => void begun.push(w.cluster.time.nowMs))
    const ended: number[] = []
    member.on('lost', () => void ended.push(w.cluster.time.nowMs))
    void other.run(() => {})
    await w.cluster.advance(5000)
    w.cluster.split([client.process.host], ['n1'])
    await w.cluster.advance(2 * MINUTE)
    expect([ended.length, begun.length]).toEqual([1, 1])
    expect(ended[0]).toBeLessThan(begun[0] as number)
    w.cluster.network.heal()
    await w.cluster.advance(MINUTE)
    expect(events).toContain('idle')
  })

  it('and could not commit does not stall once the partition is reassigned', async () => {
    const w = await world()
    await send(w, 1)
    const { client, member } = join(w, 'cut', { stallTimeout: '2m' })
    let isCut = false
    const run = outcomeOf(
      member.run(() => {
        w.cluster.split([client.process.host], ['n1'])
        isCut = true
      }),
    )
    await w.cluster.until(() => isCut, 5000)
    void join(w, 'other').member.run(() => {})
    await w.cluster.advance(MINUTE)
    w.cluster.network.heal()
    await w.cluster.advance(5 * MINUTE)
    expect([run, await committedOf(w)]).toEqual([{ isOver: false }, 1])
  })

  it('retries a failed manual commit after reconnecting, even if no more records arrive', async () => {
    const w = await world()
    await send(w, 1)
    const { client, member } = join(w, 'cut', { stallTimeout: '2m', sessionTimeout: '5m' })
    let refusal: unknown
    const read = async (): Promise<void> => {
      for await (const message of member) {
        w.cluster.split([client.process.host], ['n1'])
        refusal = await message.commit().catch(({ code }: { code: unknown }) => code)
        w.cluster.network.heal()
      }
    }
    const reading = outcomeOf(read())
    await w.cluster.advance(5 * MINUTE)
    expect([refusal, reading, await committedOf(w)]).toEqual(['REQUEST_TIMED_OUT', { isOver: false }, 1])
  })
})

describe('a handler that never returns', () => {
  it('is reported and ends the member, and others resume from the committed offset', async () => {
    const w = await world()
    await send(w, 5)
    const { member } = join(w, 'stuck', { stallTimeout: '2m' })
    const events = notes(member)
    const run = outcomeOf(member.run(({ value }) => (String(value) === '3' ? new Promise(() => {}) : undefined)))
    await w.cluster.advance(3 * MINUTE)
    expect(run.error).toMatchObject({
      code: 'STALLED',
      message: 'records of orders-0 up to offset 3 have been in flight for more than 2m',
    })
    expect(events[1]).toBe(`stalled: ${(run.error as Error).message}`)
    const others: string[] = []
    void join(w, 'other').member.run(({ value }) => void others.push(String(value)))
    await w.cluster.advance(5000)
    expect(others).toEqual(['3', '4'])
  })

  it('is visible in the group description', async () => {
    const w = await world()
    await send(w, 5)
    void join(w, 'stuck', { stallTimeout: false }).member.run(({ value }) => (String(value) === '3' ? new Promise(() => {}) : undefined))
    await w.cluster.advance(10 * MINUTE)
    const { partitions } = await w.cluster.run(w.outside.tm.admin.groups.describe('billing'))
    expect(partitions).toMatchObject([{ topic: 'orders', partition: 0, committed: 3n, lag: 2n }])
    expect(partitions[0]?.noProgressMs).toBeGreaterThan(9 * MINUTE)
  })
})

describe('a coordinator', () => {
  it('that stays unreachable makes the member fail with STALLED', async () => {
    const w = await world()
    const { member } = join(w, 'lonely', { stallTimeout: '5m' })
    const run = outcomeOf(member.run(() => {}))
    await w.cluster.advance(10_000)
    w.cluster.node(1).kill()
    await w.cluster.advance(7 * MINUTE)
    expect(run.error).toMatchObject({ code: 'STALLED', message: expect.stringContaining('the coordinator of group billing') as unknown })
  })

  it('fails over when it is killed, and nothing is lost or repeated', async () => {
    const w = await world(2, 7, 3)
    const seen: string[] = []
    const names = ['a', 'b']
    for (const name of names) void join(w, name).member.run(({ partition, value }) => void seen.push(`${partition}:${String(value)}`))
    await w.cluster.advance(10_000)
    await send(w, 20, 0)
    await send(w, 20, 1)
    await w.cluster.advance(2000)
    const { coordinatorId } = await w.cluster.run(w.outside.tm.admin.groups.describe('billing'))
    w.cluster.node(coordinatorId).kill()
    await send(w, 20, 0, 20)
    await send(w, 20, 1, 20)
    await w.cluster.until(() => seen.length === 80, 2 * MINUTE)
    await w.cluster.advance(10_000)
    expect(new Set(seen).size).toBe(80)
    expect(seen).toHaveLength(80)
    expect([await committedOf(w, 0), await committedOf(w, 1)]).toEqual([40, 40])
  })
})
