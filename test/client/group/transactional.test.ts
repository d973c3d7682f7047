/** An effectively-once consumer when messages are delayed and processes die, on virtual time. */
import { expect, it } from 'vitest'
import type { TransactionalConsumerOptions } from '../../../client/index.ts'
import { TRANSACTION_SILENCE_MS } from '../../../protocol/transactions/limits.ts'
import type { CallMessage, Hold } from '../../sim/network.ts'
import { committedOf, outcomeOf, send, type World, world } from './sim-support.ts'

const numbers = (count: number): string[] => Array.from({ length: count }, (_, at) => String(at))

async function prepared(): Promise<World> {
  const w = await world()
  await w.cluster.run(w.outside.tm.admin.createTopic('invoices', { partitions: 1 }))
  return w
}

/** Starts a member that copies each order to `invoices`. */
function copier({ cluster }: World, name: string, options: Partial<TransactionalConsumerOptions> = {}) {
  const client = cluster.openClient(name)
  const handled: string[] = []
  const member = client.tm.consumer('orders', { group: 'billing', start: 'earliest', delivery: 'effectively-once', ...options })
  const run = outcomeOf(
    member.run(({ value }, { tx }) => {
      handled.push(String(value))
      return tx.send('invoices', { value })
    }),
  )
  return { client, handled, run }
}

function invoices({ cluster, outside }: World): Promise<string[]> {
  return cluster.run(Array.fromAsync(outside.tm.consumer('invoices', { start: 'earliest', end: 'now' }), ({ value }) => String(value)))
}

function hold({ cluster }: World, method: string, isAnswer: boolean, more: (message: CallMessage) => boolean = () => true): Hold {
  return cluster.network.hold((message) => message.path.endsWith(`/${method}`) && message.isAnswer === isAnswer && more(message))
}

it.each([
  { lost: 'response', isAnswer: true },
  { lost: 'request', isAnswer: false },
])('writes each result once, without calling a handler again, if every $lost of a commit is lost', async ({ isAnswer }) => {
  const w = await prepared()
  const ends = hold(w, 'EndTransaction', isAnswer)
  const { handled, run } = copier(w, 'member')
  await send(w, 3)
  await w.cluster.advance(1000)
  await send(w, 2, 0, 3)
  // The first transaction exhausts its retries after the request timeout of 30 s, so its outcome is unknown.
  await w.cluster.advance(35_000)
  expect(await invoices(w)).toEqual(isAnswer ? numbers(5) : [])
  ends.release()
  await w.cluster.advance(TRANSACTION_SILENCE_MS + 4000)
  expect([await invoices(w), handled, await committedOf(w), run.isOver]).toEqual([numbers(5), numbers(5), 5, false])
})

it.each([
  { step: 'before its commit request arrives', method: 'EndTransaction', isAnswer: false, again: numbers(3) },
  { step: 'after its commit request has arrived', method: 'EndTransaction', isAnswer: true, again: [] },
  { step: 'before its offsets arrive', method: 'CommitOffsets', isAnswer: false, again: numbers(3) },
])('writes each result once if a member dies $step', async ({ method, isAnswer, again }) => {
  const w = await prepared()
  const first = copier(w, 'first', { sessionTimeout: 1000 })
  await w.cluster.advance(500)
  const held = hold(w, method, isAnswer, ({ from, to }) => [from, to].includes('first'))
  await send(w, 3)
  await w.cluster.until(() => held.count > 0, 5000)
  first.client.process.kill()
  const second = copier(w, 'second')
  // The group aborts the transaction as soon as the session has expired, and does not wait until the coordinator misses the heartbeats.
  await w.cluster.advance(TRANSACTION_SILENCE_MS / 2)
  expect([second.handled, await committedOf(w)]).toEqual([again, 3])
  held.release()
  await w.cluster.advance(TRANSACTION_SILENCE_MS + 2000)
  expect(await invoices(w)).toEqual(numbers(3))
})

it('commits the results of earlier records before it skips records that were deleted', async () => {
  const w = await prepared()
  const { handled } = copier(w, 'member', { onOutOfRange: 'earliest' })
  const ends = hold(w, 'EndTransaction', false)
  await send(w, 3)
  await w.cluster.until(() => ends.count > 0, 5000)
  w.cluster.split(['member'], ['n1'])
  // The waiting fetch gets only the first batch, because its push credit has expired. The second is deleted before it can be fetched.
  await w.cluster.advance(2100)
  await send(w, 3, 0, 3)
  await w.cluster.advance(100)
  await send(w, 3, 0, 6)
  await w.cluster.run(w.outside.tm.admin.deleteRecords('orders', 0, 9n))
  w.cluster.network.heal()
  await w.cluster.advance(40_000)
  expect([handled, await committedOf(w)]).toEqual([numbers(6), 0])
  ends.release()
  await w.cluster.advance(TRANSACTION_SILENCE_MS + 4000)
  expect([await invoices(w), await committedOf(w)]).toEqual([numbers(6), 9])
})

it.each([true, false])('writes each result once if output is refused after an unknown outcome (committed: %s)', async (isAnswer) => {
  const w = await prepared()
  const ends = hold(w, 'EndTransaction', isAnswer)
  const member = w.cluster.openClient('member').tm.consumer('orders', { group: 'billing', start: 'earliest', delivery: 'effectively-once' })
  const run = outcomeOf(
    member.run(({ value, offset }, { tx }) => tx.send('invoices', { value, partition: offset === 7n ? 9 : 0 }), {
      onFailure: 'dead-letter',
    }),
  )
  await send(w, 6)
  await w.cluster.until(() => ends.count > 0, 5000)
  await send(w, 2, 0, 6)
  await w.cluster.advance(35_000)
  ends.release()
  await w.cluster.advance(TRANSACTION_SILENCE_MS + 10_000)
  expect([await invoices(w), await committedOf(w), run.isOver]).toEqual([numbers(7), 8, false])
})

it('does not commit a result that has overtaken an unfinished record', async () => {
  const w = await prepared()
  const records = numbers(3).map((value) => ({ key: value, value, partition: 0 }))
  await w.cluster.run(w.outside.tm.producer().send('orders', records))
  const gates = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const member = w.cluster.openClient('member').tm.consumer('orders', { group: 'billing', start: 'earliest', delivery: 'effectively-once' })
  outcomeOf(
    member.run(
      async ({ offset, value }, { tx }) => {
        await gates[Number(offset)]?.promise
        await tx.send('invoices', { value })
      },
      { ordering: 'key', concurrency: 3 },
    ),
  )
  await w.cluster.advance(2000)
  gates[0]?.resolve()
  await w.cluster.advance(2000)
  expect([await invoices(w), await committedOf(w)]).toEqual([['0'], 1])
  gates[1]?.resolve()
  await w.cluster.advance(2000)
  expect([(await invoices(w)).sort(), await committedOf(w)]).toEqual([numbers(3), 3])
})
