/** An operator pauses and resumes a group. Tests use a real node, or virtual time if they span minutes. */
import { expect, it } from 'vitest'
import type { GroupConsumer } from '../../../client/group/group-consumer.ts'
import { committedOf, join, outcomeOf, send, world } from './sim-support.ts'
import { fill, notes, once, start, type Started } from './support.ts'

type Member = GroupConsumer<Buffer, Buffer>

async function begin(count: number, partitions = 1): Promise<Started & { readonly member: () => Member }> {
  const started = await start()
  await started.tm.admin.createTopic('orders', { partitions })
  await fill(started.tm, 'orders', 0, count)
  return { ...started, member: () => started.tm.consumer('orders', { group: 'billing', start: 'earliest' }) }
}

/** Pauses or resumes the group, and resolves when the member has been notified. */
async function setPaused({ tm }: Started, isPaused: boolean, member: Member): Promise<void> {
  const event = once(member, 'paused')
  await (isPaused ? tm.admin.groups.pause('billing') : tm.admin.groups.resume('billing'))
  expect(await event).toEqual({ isPaused })
}

async function committed({ tm }: Started): Promise<bigint | undefined> {
  return (await tm.admin.groups.offsets('billing'))[0]?.offset
}

it('`for await` stops within a batch, keeps its partition, and resumes with the next record', async () => {
  const w = await begin(3)
  const member = w.member()
  const events = notes(member)
  const values: string[] = []
  for await (const message of member) {
    values.push(String(message.value))
    if (values.length === 1) {
      await setPaused(w, true, member)
      // Not awaited, so that the callback runs while the loop waits for the next record.
      void message.commit().then(async () => {
        expect([values, await committed(w)]).toEqual([['0'], 1n])
        expect((await w.tm.admin.groups.describe('billing')).members).toMatchObject([{ assigned: [{ partition: 0 }] }])
        await setPaused(w, false, member)
      })
    }
    if (values.length === 3) break
  }
  expect(values).toEqual(['0', '1', '2'])
  expect(events).toEqual(['assigned orders-0', 'paused', 'resumed'])
})

it('`run` finishes and commits in-flight records, and starts no more until the group is resumed', async () => {
  const w = await begin(3)
  const member = w.member()
  const values: string[] = []
  const finish = Promise.withResolvers<void>()
  const begun = Promise.withResolvers<void>()
  const stop = new AbortController()
  const running = member.run(
    async ({ value }) => {
      values.push(String(value))
      begun.resolve()
      await finish.promise
      if (values.length === 4) stop.abort()
    },
    { signal: stop.signal },
  )
  await begun.promise
  await setPaused(w, true, member)
  finish.resolve()
  await expect.poll(() => committed(w)).toBe(1n)
  await fill(w.tm, 'orders', 0, 1, 3)
  expect(values).toEqual(['0'])
  await setPaused(w, false, member)
  await running
  expect(values).toEqual(['0', '1', '2', '3'])
  expect(await committed(w)).toBe(4n)
})

it('a consumer of a paused group can be closed, with every consumption API', async () => {
  const w = await begin(2)
  await w.tm.admin.groups.pause('billing')
  const reads: readonly ((member: Member) => Promise<unknown>)[] = [
    async (member) => {
      for await (const message of member) throw new Error(`got ${String(message.value)}`)
    },
    (member) =>
      member.run(({ value }) => {
        throw new Error(`got ${String(value)}`)
      }),
    async (member) => expect(await member.batches().next()).toEqual({ done: true, value: undefined }),
    async (member) => expect(await member.readable().getReader().read()).toEqual({ done: true, value: undefined }),
  ]
  for (const read of reads) {
    const member = w.member()
    const assigned = once(member, 'assigned')
    const reading = read(member)
    expect(await assigned).toMatchObject({ partitions: [{ offset: 0n }] })
    await member.close()
    await reading
  }
})

it('a partition that the application paused stays paused when the group is resumed', async () => {
  const w = await begin(1, 2)
  await fill(w.tm, 'orders', 1, 1, 1)
  await w.tm.admin.groups.pause('billing')
  const member = w.member()
  const first = member[Symbol.asyncIterator]()
  const assigned = once(member, 'assigned')
  const next = first.next()
  await assigned
  member.pause([{ topic: 'orders', partition: 0 }])
  member.resume([{ topic: 'orders', partition: 1 }])
  await setPaused(w, false, member)
  expect(String((await next).value?.value)).toBe('1')
  await first.return()
})

it('a member of a group that is paused for hours neither stalls nor is evicted', async () => {
  const w = await world()
  await send(w, 3)
  const { groups } = w.outside.tm.admin
  const { member } = join(w, 'member', { stallTimeout: '1m' })
  const events = notes(member)
  const values: string[] = []
  const run = outcomeOf(member.run(({ value }) => void values.push(String(value))))
  await w.cluster.until(() => values.length === 3, 5000)
  await w.cluster.run(groups.pause('billing'))
  await w.cluster.until(() => events.includes('paused'), 1000)
  await send(w, 2, 0, 3)
  await w.cluster.advance(2 * 3_600_000)
  expect([values.length, await committedOf(w), run.isOver]).toEqual([3, 3, false])
  await w.cluster.run(groups.resume('billing'))
  await w.cluster.until(() => values.length === 5, 1000)
  expect(values).toEqual(['0', '1', '2', '3', '4'])
  expect(events).toEqual(['assigned orders-0', 'paused', 'resumed'])
})

it('closing waits up to `closeTimeout` for the handlers of a paused group', async () => {
  const w = await world()
  await send(w, 2)
  const { member } = join(w, 'member', { closeTimeout: '5s' })
  const events = notes(member)
  let begun = 0
  const run = outcomeOf(
    member.run(() => {
      begun++
      return new Promise<void>(() => {})
    }),
  )
  await w.cluster.until(() => begun === 1, 5000)
  await w.cluster.run(w.outside.tm.admin.groups.pause('billing'))
  await w.cluster.until(() => events.includes('paused'), 1000)
  const closed = outcomeOf(member.close())
  await w.cluster.advance(4500)
  expect([closed.isOver, run.isOver]).toEqual([false, false])
  await w.cluster.advance(1000)
  expect([closed, run, begun]).toEqual([{ isOver: true }, { isOver: true }, 1])
})
