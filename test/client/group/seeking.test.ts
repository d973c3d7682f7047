/** Committed offsets after seeks and explicit commits. */
import { expect, it } from 'vitest'
import { committedOf, join, outcomeOf, send, world } from './sim-support.ts'

it.each([...Array(12).keys()])('a seek does not block later commits, whatever its timing (%i microtasks after a record)', async (turns) => {
  const w = await world()
  // Send each record in its own batch, because the seek must happen while the member takes the next batch.
  for (let n = 0; n < 20; n++) await send(w, 1, 0, n)
  const { member } = join(w, 'member')
  const seekLater = async (): Promise<void> => {
    for (let n = 0; n <= turns; n++) await Promise.resolve()
    member.seek({ topic: 'orders', partition: 0, offset: 8n })
  }
  let count = 0
  void member.run(() => {
    if (++count === 5) void seekLater()
  })
  await w.cluster.advance(5000)
  expect(await committedOf(w)).toBe(20)
})

it('an explicitly committed lower offset stays committed until more records are processed', async () => {
  const w = await world()
  await send(w, 20)
  const { member } = join(w, 'member')
  let count = 0
  const run = member.run(() => {
    count++
  })
  await w.cluster.until(() => count === 20, 5000)
  await w.cluster.advance(1000)
  await w.cluster.run(member.commit([{ topic: 'orders', partition: 0, offset: 10n }]))
  await w.cluster.advance(60_000)
  expect(await committedOf(w)).toBe(10)
  member.seek({ topic: 'orders', partition: 0, offset: 12n })
  await w.cluster.until(() => count === 28, 5000)
  await w.cluster.advance(1000)
  expect(await committedOf(w)).toBe(20)
  await w.cluster.run(member.commit([{ topic: 'orders', partition: 0, offset: 5n }]))
  await w.cluster.run(member.commit())
  await w.cluster.run(member.close())
  await run
  expect(await committedOf(w)).toBe(5)
})

it('an explicitly committed lower offset stays committed when the loop exits', async () => {
  const w = await world()
  await send(w, 20)
  const { member } = join(w, 'member')
  const reading = (async () => {
    for await (const message of member) {
      if (message.offset < 10n) continue
      await message.commit()
      await member.commit([{ topic: 'orders', partition: 0, offset: 3n }])
      break
    }
  })()
  await w.cluster.run(reading)
  expect(await committedOf(w)).toBe(3)
})

it.each([
  ['has no effect', [], 20],
  ['leaves the previous explicit commit in effect', [10n], 10],
])('an explicit commit that fails %s', async (_, before, expected) => {
  const w = await world()
  await send(w, 20)
  const { client, member } = join(w, 'member', { commit: { interval: '10m' }, sessionTimeout: '5m' })
  let count = 0
  void member.run(() => {
    count++
  })
  await w.cluster.until(() => count === 20, 5000)
  const commit = (offset: bigint): Promise<void> => w.cluster.run(member.commit([{ topic: 'orders', partition: 0, offset }]))
  for (const offset of before) await commit(offset)
  w.cluster.split([client.process.host], ['n1'])
  await expect(commit(8n)).rejects.toThrow()
  // Reset the connections, or the pending request would still be delivered.
  w.cluster.network.resetSome(1)
  w.cluster.network.heal()
  await w.cluster.run(member.close())
  expect(await committedOf(w)).toBe(expected)
})

it('a forward seek commits nothing with manual commits', async () => {
  const w = await world()
  await send(w, 20)
  const { member } = join(w, 'member')
  const reading = (async () => {
    for await (const message of member) {
      if (message.offset === 12n) break
      await message.commit()
      member.seek({ topic: 'orders', partition: 0, offset: 12n })
    }
  })()
  await w.cluster.run(reading)
  expect(await committedOf(w)).toBe(1)
})

it('an explicit commit is accepted while its partition is being revoked', async () => {
  const w = await world(2)
  await send(w, 3, 0)
  await send(w, 3, 1)
  const { member } = join(w, 'member')
  const gone: number[] = []
  member.on('revoked', async ({ partitions }) => {
    gone.push(...partitions.map(({ partition }) => partition))
    await member.commit(partitions.map(({ topic, partition }) => ({ topic, partition, offset: 2n })))
  })
  const reading = outcomeOf(Array.fromAsync(member))
  await w.cluster.advance(5000)
  const seen: bigint[] = []
  void join(w, 'other').member.run(({ offset }) => void seen.push(offset))
  await w.cluster.advance(20_000)
  expect([gone, seen, reading]).toEqual([[1], [2n], { isOver: false }])
  await expect(w.cluster.run(member.commit([{ topic: 'orders', partition: 1, offset: 1n }]))).rejects.toThrow('not assigned to this member')
})

it.each([
  ['back to the same record', 0n, [0, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9]],
  ['ahead', 5n, [0, 5, 6, 7, 8, 9]],
])('a seek %s from a synchronous handler takes effect, and later records are committed', async (_, offset, expected) => {
  const w = await world()
  await send(w, 10)
  const { member } = join(w, 'member')
  const handled: number[] = []
  const run = member.run((message) => {
    handled.push(Number(message.offset))
    if (handled.length === 1) member.seek({ topic: 'orders', partition: 0, offset })
  })
  await w.cluster.until(() => handled.at(-1) === 9, 5000)
  await w.cluster.run(member.close())
  await run
  expect([handled, await committedOf(w)]).toEqual([expected, 10])
})

it('a forward seek commits nothing beyond an in-flight record', async () => {
  const w = await world()
  await send(w, 10)
  const { client, member } = join(w, 'member', { commit: { interval: '1s' } })
  const handled: number[] = []
  void member.run(async ({ offset }) => {
    if (offset === 2n) {
      member.seek({ topic: 'orders', partition: 0, offset: 7n })
      await new Promise<void>((resolve) => void w.cluster.time.after(5000, resolve))
    }
    handled.push(Number(offset))
  })
  await w.cluster.advance(4000)
  expect([handled, await committedOf(w)]).toEqual([[0, 1], 2])
  await w.cluster.advance(5000)
  expect([handled, await committedOf(w)]).toEqual([[0, 1, 2, 7, 8, 9], 10])
  client.process.kill()
})

it.each(['earliest', 'latest'] as const)(
  'a seek beyond the end resets to the %s offset, and the out-of-range offset is not committed',
  async (onOutOfRange) => {
    const w = await world()
    await send(w, 5)
    const { member } = join(w, 'member', { onOutOfRange })
    let count = 0
    const run = outcomeOf(
      member.run(() => {
        if (++count === 5) member.seek({ topic: 'orders', partition: 0, offset: 100n })
      }),
    )
    await w.cluster.until(() => count >= (onOutOfRange === 'latest' ? 5 : 10), 5000)
    await w.cluster.advance(30_000)
    expect(await committedOf(w)).toBe(5)
    await send(w, 3, 0, 5)
    await w.cluster.advance(30_000)
    expect([await committedOf(w), run.isOver]).toEqual([8, false])
  },
)

it('a message can be committed after a forward seek, but not after a seek back before it', async () => {
  const w = await world()
  await send(w, 20)
  const { member } = join(w, 'member')
  const seen: bigint[] = []
  const reading = (async () => {
    for await (const message of member) {
      seen.push(message.offset)
      member.seek({ topic: 'orders', partition: 0, offset: seen.length === 1 ? 10n : 3n })
      await message.commit()
    }
  })()
  await expect(w.cluster.run(reading)).rejects.toMatchObject({
    code: 'STALE_MEMBER_EPOCH',
    message: 'cannot commit offset 10 of orders-0: a seek moved the position back, so the record will be redelivered',
  })
  expect([seen, await committedOf(w)]).toEqual([[0n, 10n], 1])
})

it('a handler that seeks back while its partition is being revoked leaves the record to the next member', async () => {
  const w = await world(2)
  for (const partition of [0, 1]) await send(w, 3, partition)
  const { member } = join(w, 'member')
  let revoked: number | undefined
  member.on('revoked', ({ partitions }) => void (revoked = partitions[0]?.partition))
  const begun: number[] = []
  const run = outcomeOf(
    member.run(
      async ({ topic, partition, offset }) => {
        if (offset !== 1n) return
        begun.push(partition)
        await new Promise<void>((resolve) => void w.cluster.time.after(10_000, resolve))
        if (revoked !== partition) return
        member.pause([{ topic, partition }])
        member.resume([{ topic, partition }])
        member.seek({ topic, partition, offset })
      },
      { concurrency: 2 },
    ),
  )
  await w.cluster.until(() => begun.length === 2, 5000)
  const seen: string[] = []
  void join(w, 'other').member.run(({ partition, offset }) => void seen.push(`${partition}@${offset}`))
  await w.cluster.advance(30_000)
  expect([run, seen]).toEqual([{ isOver: false }, [`${revoked}@1`, `${revoked}@2`]])
  expect([await committedOf(w, 0), await committedOf(w, 1)]).toEqual([3, 3])
})
