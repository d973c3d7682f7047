/** `tx.ack` after a failed transaction. Runs on virtual time. */
import { expect, it, vi } from 'vitest'
import type { Transaction } from '../../../client/index.ts'
import { committedOf, join, type Received, send, world } from './sim-support.ts'

const SKIPPED = [['TIDEMARK_MESSAGE_SKIPPED', 'group billing', expect.stringContaining('orders-0 from offset 0')]]

const refused = (tx: Transaction, message: Received): Promise<void> => {
  tx.ack(message)
  return tx.send('orders', { value: 'lost', partition: 7 })
}
const thrown = (): Promise<void> => Promise.reject(new Error('before tx.ack'))

async function begin() {
  const w = await world()
  await send(w, 3)
  const { client, member } = join(w, 'member')
  const messages = member[Symbol.asyncIterator]()
  return {
    w,
    warnings: vi.spyOn(client.client.warnings, 'warn').mock.calls,
    next: async () => (await w.cluster.run(messages.next())).value as Received,
    ack: (...all: Received[]) => w.cluster.run(client.tm.transaction((tx) => all.map((message) => tx.ack(message)))),
    fail: (work: typeof refused, message: Received) =>
      expect(w.cluster.run(client.tm.transaction((tx) => work(tx, message)))).rejects.toThrow(),
  }
}

it.each([{ work: refused }, { work: thrown }])('warns once when the message is skipped: $work.name', async ({ work }) => {
  const { w, warnings, next, ack, fail } = await begin()
  await fail(work, await next())
  await ack(await next())
  await ack(await next())
  expect([await committedOf(w), warnings]).toEqual([3, SKIPPED])
})

it('warns if the loop has moved on before the transaction fails', async () => {
  const { warnings, next, ack, fail } = await begin()
  const [first, second] = [await next(), await next()]
  await fail(refused, first)
  await ack(second)
  expect(warnings).toEqual(SKIPPED)
})

it('warns if the transaction of a later message has committed first', async () => {
  const { warnings, next, ack, fail } = await begin()
  const first = await next()
  await ack(await next())
  await fail(refused, first)
  expect(warnings).toEqual(SKIPPED)
})

it.each(['retried', 'included', 'committed'])('does not warn if the message is %s', async (how) => {
  const { w, warnings, next, ack, fail } = await begin()
  const first = await next()
  await fail(refused, first)
  if (how === 'retried') await ack(first)
  if (how === 'included') await ack(await next(), first)
  if (how === 'committed') await w.cluster.run(first.commit())
  await ack(await next())
  expect(warnings).toEqual([])
})
