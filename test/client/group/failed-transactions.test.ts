/** `tx.ack` after a failed transaction. Runs on virtual time. */
import { expect, it, vi } from 'vitest'
import type { Transaction } from '../../../client/index.ts'
import { committedOf, join, type Received, send, world } from './sim-support.ts'

const refusal = (offset: number) => ({ code: 'USAGE', message: expect.stringContaining(`would skip orders-0 at offset ${offset}`) })

const refused = (tx: Transaction, message: Received): Promise<void> => {
  tx.ack(message)
  return tx.send('orders', { value: 'lost', partition: 7 })
}
const thrownBeforeAck = (): Promise<void> => Promise.reject(new Error('before tx.ack'))
const thrownAfterAck = (tx: Transaction, message: Received): Promise<void> => {
  tx.ack(message)
  return Promise.reject(new Error('after tx.ack'))
}
const FAILURES = [{ work: refused }, { work: thrownBeforeAck }, { work: thrownAfterAck }]

async function begin(partitions = 1) {
  const w = await world(partitions)
  await send(w, 3)
  const { client, member } = join(w, 'member')
  const messages = member[Symbol.asyncIterator]()
  return {
    w,
    tm: client.tm,
    member,
    warnings: vi.spyOn(client.client.warnings, 'warn').mock.calls,
    next: async () => (await w.cluster.run(messages.next())).value as Received,
    ack: (...all: Received[]) => w.cluster.run(client.tm.transaction((tx) => all.map((message) => tx.ack(message)))),
    fail: (work: typeof refused, message: Received) =>
      expect(w.cluster.run(client.tm.transaction((tx) => work(tx, message)))).rejects.toThrow(),
  }
}

it.each(FAILURES)('refuses later messages until each earlier one is retried: $work.name', async ({ work }) => {
  const { w, warnings, next, ack, fail } = await begin()
  const first = await next()
  await fail(work, first)
  const second = await next()
  await expect(ack(second)).rejects.toMatchObject(refusal(0))
  expect(await committedOf(w)).toBe(0)
  await ack(first)
  const third = await next()
  await expect(ack(third)).rejects.toMatchObject(refusal(1))
  await ack(second, third)
  expect([await committedOf(w), warnings]).toEqual([3, []])
})

it.each(FAILURES)('refuses a later message if the loop has moved on before the failure: $work.name', async ({ work }) => {
  const { next, ack, fail } = await begin()
  const [first, second] = [await next(), await next()]
  await fail(work, first)
  // Without `tx.ack`, the failure can only be attributed to the message in flight.
  const isKnown = work !== thrownBeforeAck
  await expect(ack(isKnown ? second : await next())).rejects.toMatchObject(refusal(isKnown ? 0 : 1))
})

it('waits for the result of an earlier transaction that is committing', async () => {
  const { w, tm, next } = await begin()
  const [first, second] = [await next(), await next()]
  const results = Promise.allSettled([tm.transaction((tx) => refused(tx, first)), tm.transaction(async (tx) => tx.ack(second))])
  expect(await w.cluster.run(results)).toMatchObject([{ status: 'rejected' }, { reason: refusal(0) }])
})

it('warns if the application has acknowledged a later message first', async () => {
  const { warnings, next, ack, fail } = await begin()
  const first = await next()
  await ack(await next())
  await fail(refused, first)
  expect(warnings).toEqual([['TIDEMARK_MESSAGE_SKIPPED', 'group billing', expect.stringContaining('orders-0 at offset 0')]])
})

it.each(['retried', 'included', 'committed', 'sought'])('continues if the failed message is %s', async (how) => {
  const { w, member, next, ack, fail } = await begin()
  const first = await next()
  await fail(refused, first)
  if (how === 'retried') await ack(first)
  if (how === 'included') await ack(await next(), first)
  if (how === 'committed') await w.cluster.run(first.commit())
  if (how === 'sought') await w.cluster.run(Promise.resolve(member.seek({ topic: 'orders', partition: 0, offset: 0 })))
  await ack(await next())
})

it.each([true, false])('suspects an unacknowledged message of another partition until a retry (retried: %s)', async (isRetried) => {
  const { w, next, ack, fail } = await begin(2)
  for (let count = 0; count < 3; count++) await next()
  await send(w, 1, 1)
  const failed = await next()
  await fail(thrownBeforeAck, failed)
  if (isRetried) await ack(failed)
  await send(w, 1)
  const [result] = await Promise.allSettled([ack(await next())])
  expect(result).toMatchObject(isRetried ? { status: 'fulfilled' } : { reason: refusal(2) })
})
