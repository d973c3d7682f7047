/** Consumers with `onOutOfRange` whose position was deleted. Runs on virtual time. */
import { expect, it } from 'vitest'
import { committedOf, join, outcomeOf, send, world } from './group/sim-support.ts'

it('a consumer waits for a leader that is slow to return its log start offset', async () => {
  const w = await world()
  await send(w, 5)
  await w.cluster.run(w.outside.tm.admin.deleteRecords('orders', 0, 3n))
  const held = w.cluster.network.hold(({ from, path }) => from === 'reader' && path.includes('ListOffsets'))
  const consumer = w.cluster.openClient('reader').tm.consumer('orders', { start: { offset: () => 0n }, onOutOfRange: 'earliest' })
  const seen: string[] = []
  const run = outcomeOf(consumer.run(({ value }) => void seen.push(String(value))))
  await w.cluster.advance(60_000)
  held.release()
  await w.cluster.advance(10_000)
  expect([seen, run]).toEqual([['3', '4'], { isOver: false }])
})

it.each(['handled', 'manual'] as const)(
  'a group resumes at the reset position of its previous member, even if that member read nothing (%s)',
  async (commit) => {
    const w = await world()
    await send(w, 5)
    const options = { commit, onOutOfRange: 'latest' } as const
    const read = async (): Promise<string[]> => {
      const { member } = join(w, 'member', options)
      const seen: string[] = []
      const run = member.run(async (message) => {
        seen.push(String(message.value))
        await message.commit()
      })
      await w.cluster.advance(10_000)
      await w.cluster.run(member.close())
      await run
      return seen
    }
    expect(await read()).toHaveLength(5)
    await send(w, 5, 0, 5)
    await w.cluster.run(w.outside.tm.admin.deleteRecords('orders', 0, 'all'))
    expect([await read(), await committedOf(w)]).toEqual([[], 10])
    await send(w, 3, 0, 10)
    expect(await read()).toEqual(['10', '11', '12'])
  },
)

it.each([
  ['beyond the end', 100n],
  ['to a deleted offset', 0n],
])('a seek %s commits no unprocessed records', async (_, offset) => {
  const w = await world()
  await send(w, 5)
  await w.cluster.run(w.outside.tm.admin.deleteRecords('orders', 0, 2n))
  const { member } = join(w, 'member', { onOutOfRange: 'latest' })
  const seen: string[] = []
  const reading = (async () => {
    for await (const message of member) {
      seen.push(String(message.value))
      if (seen.length > 1) break
      await message.commit()
      member.seek({ topic: 'orders', partition: 0, offset })
    }
  })()
  await w.cluster.advance(10_000)
  expect(await committedOf(w)).toBe(3)
  await send(w, 1, 0, 5)
  await w.cluster.run(reading)
  expect(seen).toEqual(['2', '5'])
})
