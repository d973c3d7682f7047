/**
 * A record that cannot be decoded either fails the member or goes to `onDecodeError`. Earlier records are still delivered. Runs on virtual
 * time.
 */
import { describe, expect, it } from 'vitest'
import { type GroupConsumerOptions, json, topic } from '../../../client/index.ts'
import type { GroupConsumer } from '../../../client/group/group-consumer.ts'
import { committedOf, outcomeOf, type World, world } from './sim-support.ts'

const VALUES = ['1', '2', 'no json', '', '5', 'nor this']

type Member = GroupConsumer<Buffer, number>

async function worldWith(values: readonly string[]): Promise<World> {
  const w = await world()
  await w.cluster.run(
    w.outside.tm.producer().send(
      'orders',
      values.map((value) => ({ key: 'k', value, partition: 0 })),
    ),
  )
  return w
}

function memberOf({ cluster }: World, options: Partial<GroupConsumerOptions> = {}): Member {
  const numbers = topic('orders', { value: json<number>() })
  return cluster.openClient('member').tm.consumer(numbers, { group: 'billing', start: 'earliest', ...options } as GroupConsumerOptions)
}

function later({ cluster }: World): Promise<void> {
  return new Promise((resolve) => void cluster.time.after(100, resolve))
}

it.each(['partition', 'key'] as const)(
  'records before an undecodable record are handled and committed, with %s ordering',
  async (ordering) => {
    const w = await worldWith(['1', '2', '3', '4', 'no json', '6'])
    const seen: (number | null)[] = []
    const handle = async ({ value }: { readonly value: number | null }): Promise<void> => {
      await later(w)
      seen.push(value)
    }
    const run = outcomeOf(memberOf(w).run(handle, { ordering }))
    await w.cluster.until(() => run.isOver, 10_000)
    const error = { code: 'SERIALIZATION_FAILED', topic: 'orders', partition: 0, offset: 4n, nextOffset: 5n }
    expect([seen, await committedOf(w), run.error]).toMatchObject([[1, 2, 3, 4], 4, error])
  },
)

type Take = (value: number | null | undefined) => Promise<void>

const READING: Readonly<Record<string, (member: Member, take: Take) => Promise<void>>> = {
  'run with partition ordering': (member, take) => member.run(({ value }) => take(value), { concurrency: 4 }),
  'run with key ordering': (member, take) => member.run(({ value }) => take(value), { concurrency: 4, ordering: 'key' }),
  'the iterator': async (member, take) => {
    for await (const message of member) {
      await take(message.value)
      await message.commit()
    }
  },
  batches: async (member, take) => {
    for await (const batch of member.batches()) {
      for (const { value } of batch.messages) await take(value)
      await batch.commit()
    }
  },
}

describe.each(Object.entries(READING))('with %s', (_, read) => {
  it('a callback receives undecodable records in order, and they are committed with the rest', async () => {
    const w = await worldWith(VALUES)
    const seen: unknown[] = []
    const take = async (value: unknown): Promise<void> => {
      await later(w)
      seen.push(value)
    }
    const member = memberOf(w, {
      onDecodeError: (error, record) =>
        take(`${error.topic}-${error.partition}@${error.offset} ${String(record.key)}=${String(record.value)}`),
    })
    const reading = outcomeOf(read(member, take))
    await w.cluster.until(() => seen.length === VALUES.length, 10_000)
    await w.cluster.advance(1000)
    expect(seen).toEqual([1, 2, 'orders-0@2 k=no json', 'orders-0@3 k=', 5, 'orders-0@5 k=nor this'])
    expect([await committedOf(w), reading]).toEqual([6, { isOver: false }])
  })

  it('`skip` skips and commits undecodable records', async () => {
    const w = await worldWith(VALUES)
    const seen: unknown[] = []
    void read(memberOf(w, { onDecodeError: 'skip' }), async (value) => void seen.push(value))
    await w.cluster.advance(5000)
    expect([seen, await committedOf(w)]).toEqual([[1, 2, 5], 6])
  })

  it('a callback that throws stops the consumer with its error, and the record is not committed', async () => {
    const w = await worldWith(VALUES)
    const failure = new Error('the dead letters cannot be written')
    const member = memberOf(w, {
      onDecodeError: async () => {
        await later(w)
        throw failure
      },
    })
    const reading = outcomeOf(read(member, async () => {}))
    await w.cluster.until(() => reading.isOver, 10_000)
    expect([reading.error, await committedOf(w)]).toEqual([failure, 2])
  })
})

it('with at-most-once, an undecodable record is committed before the callback receives it', async () => {
  const w = await worldWith(VALUES)
  const committed: unknown[] = []
  const { groups } = w.outside.tm.admin
  const member = memberOf(w, {
    delivery: 'at-most-once',
    onDecodeError: async (error) => void committed.push([error.offset, (await groups.offsets('billing'))[0]?.offset]),
  })
  void member.run(() => {})
  await w.cluster.until(() => committed.length === 3, 10_000)
  expect(committed).toEqual([
    [2n, 3n],
    [3n, 4n],
    [5n, 6n],
  ])
})
