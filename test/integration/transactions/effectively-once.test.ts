/** Consumer groups in transactions of the client library: effectively-once `run`, and `tx.ack` in a loop. */
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { UNCOMMITTED_BYTES_MAX } from '../../../client/group/transactional-commits.ts'
import { json, type Message, type Tidemark, topic } from '../../../client/index.ts'
import type { TestNode } from '../cluster-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { committedValues } from './support.ts'

const ONCE = { start: 'earliest', delivery: 'effectively-once' } as const

const numbers = (count: number, from = 0): string[] => Array.from({ length: count }, (_, at) => String(from + at))
const sorted = (values: readonly string[]): string[] => values.toSorted((a, b) => Number(a) - Number(b))
const eventually = (check: () => unknown): Promise<unknown> => vi.waitFor(check, { interval: 20, timeout: 50_000 })

async function committedCount(tm: Tidemark, group: string): Promise<number> {
  const { partitions } = await tm.admin.groups.describe(group)
  return partitions.reduce((sum, { committed }) => sum + Number(committed ?? 0), 0)
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 2 } } })
    tm = cluster.tm
    return () => cluster.close()
  })

  /** Creates the topics `name` and `name-out`, and writes each value with itself as the key. */
  async function prepare(name: string, values: readonly string[], partitions = 1): Promise<{ output: string }> {
    await Promise.all([name, `${name}-out`].map((one) => cluster.createTopic(one, { partitions })))
    await tm.producer().send(
      name,
      values.map((value) => ({ key: value, value })),
    )
    return { output: `${name}-out` }
  }

  it('calls the handler once for each record and writes each result once, while a second member joins and the first leaves', async () => {
    const { output } = await prepare('moved', numbers(200), 4)
    const handled: string[] = []
    const start = () => {
      const member = tm.consumer('moved', { group: 'moved', ...ONCE })
      const run = member.run(
        async ({ value }, { tx }) => {
          handled.push(String(value))
          await new Promise((resolve) => setImmediate(resolve))
          void tx.send(output, { key: value, value })
        },
        { concurrency: 4 },
      )
      return { member, run }
    }
    const send = (from: number) =>
      tm.transaction((tx) =>
        tx.send(
          'moved',
          numbers(200, from).map((value) => ({ key: value, value })),
        ),
      )
    const first = start()
    await eventually(() => expect(handled.length).toBeGreaterThan(0))
    const second = start()
    await Promise.all([send(200), new Promise((resolve) => second.member.on('assigned', () => resolve(undefined)))])
    await send(400)
    await Promise.all([first.member.close(), first.run])
    await eventually(() => expect(handled).toHaveLength(600))
    await Promise.all([second.member.close(), second.run])
    expect(sorted(handled)).toEqual(numbers(600))
    expect(sorted(await committedValues(tm, output))).toEqual(numbers(600))
  })

  it('commits the records before a handler that throws, and discards the sends of that handler', async () => {
    const { output } = await prepare('thrown', numbers(5))
    const run = tm.consumer('thrown', { group: 'thrown', ...ONCE }).run(async ({ value }, { tx }) => {
      await tx.send(output, { value })
      if (String(value) === '3') throw new Error('out of stock')
    })
    await expect(run).rejects.toThrow('out of stock')
    expect(await committedValues(tm, output)).toEqual(numbers(3))
    expect(await committedCount(tm, 'thrown')).toBe(3)
  })

  it('dead-letters failed and undecodable records in the transaction that commits their offsets', async () => {
    const { output } = await prepare('dead', ['1', '2', '{', '4'])
    const member = tm.consumer(topic('dead', { value: json<number>() }), { group: 'g', ...ONCE })
    const run = member.run(
      async ({ value }, { tx }) => {
        await tx.send(output, { value: String(value) })
        if (value === 2) throw new Error('rejected')
        if (value === 4) void member.close()
      },
      { onFailure: 'dead-letter' },
    )
    await run
    expect(await committedValues(tm, output)).toEqual(['1', '4'])
    expect(await committedValues(tm, 'dead.g.dead')).toEqual(['2', '{'])
    expect(await committedCount(tm, 'g')).toBe(4)
  })

  it.skipIf(isSecured)('keeps results that overtake an unfinished record in bounded memory until it has finished', async () => {
    const resultBytes = 512 * 1024
    const fitCount = UNCOMMITTED_BYTES_MAX / resultBytes
    const { output } = await prepare('overtaken', numbers(fitCount + 10))
    const slow = Promise.withResolvers<void>()
    let finishedCount = 0
    const member = tm.consumer('overtaken', { group: 'overtaken', ...ONCE })
    const run = member.run(
      async ({ offset, value }, { tx }) => {
        if (offset === 0n) await slow.promise
        await tx.send(output, { value, headers: { padding: Buffer.alloc(resultBytes) } })
        finishedCount++
      },
      { ordering: 'key', concurrency: 2 },
    )
    await eventually(() => expect(finishedCount).toBeGreaterThanOrEqual(fitCount))
    expect([await committedValues(tm, output), await committedCount(tm, 'overtaken'), finishedCount]).toEqual([[], 0, fitCount])
    slow.resolve()
    await eventually(() => expect(finishedCount).toBe(fitCount + 10))
    await Promise.all([member.close(), run])
    expect(sorted(await committedValues(tm, output))).toEqual(numbers(fitCount + 10))
    await tm.admin.deleteTopic(output)
  })

  it('discards results whose offsets were reset before they were committed, and continues at the new offset', async () => {
    const { output } = await prepare('reset', numbers(4))
    const member = tm.consumer('reset', { group: 'reset', ...ONCE })
    const run = member.run(async ({ offset, value }, { tx }) => {
      await tx.send(output, { value })
      if (offset === 0n) await cluster.admin.admin.groups.resetOffsets('reset', { offsets: [{ topic: 'reset', partition: 0, offset: 3n }] })
    })
    await eventually(async () => expect(await committedCount(tm, 'reset')).toBe(4))
    await Promise.all([member.close(), run])
    expect(await committedValues(tm, output)).toEqual(['3'])
  })

  it('rejects with the cause and commits nothing if the output cannot be written', async () => {
    const { output } = await prepare('refused', numbers(2))
    const grants = [
      { operation: 'read', topic: 'refused' },
      { operation: 'read', group: 'refused' },
      { operation: 'write', topic: output },
    ] as const
    const client = isSecured ? await cluster.connect({ auth: { token: (await cluster.createUser('limited', grants)).token } }) : tm
    const member = client.consumer('refused', { group: 'refused', ...ONCE })
    const run = member.run(async ({ value }, { tx }) => {
      await tx.send(output, { value })
      await tx.send('refused', { value: isSecured ? value : Buffer.alloc(8 * 1024 * 1024) })
      void member.close()
    })
    await expect(run).rejects.toMatchObject({ code: isSecured ? 'TOPIC_AUTHORIZATION_FAILED' : 'RECORD_TOO_LARGE' })
    expect([await committedValues(tm, output), await committedCount(tm, 'refused')]).toEqual([[], 0])
  })

  it('commits an offset with tx.ack only if the transaction commits', async () => {
    const { output } = await prepare('loop', numbers(3))
    for await (const message of tm.consumer('loop', { group: 'loop', start: 'earliest' })) {
      const result = tm.transaction(async (tx) => {
        tx.ack(message)
        await tx.send(output, { value: message.value })
        if (message.offset === 2n) await tx.send(output, { value: 'lost', partition: 7 })
      })
      if (message.offset < 2n) await result
      else {
        await expect(result).rejects.toMatchObject({ outcome: 'failed' })
        break
      }
    }
    expect([await committedValues(tm, output), await committedCount(tm, 'loop')]).toEqual([numbers(2), 2])
    for await (const batch of tm.consumer('loop', { group: 'loop', start: 'earliest' }).batches()) {
      await tm.transaction((tx) => tx.ack(batch))
      break
    }
    expect(await committedCount(tm, 'loop')).toBe(3)
  })

  it('refuses tx.ack of a message whose partition was released', async () => {
    const { output } = await prepare('released', numbers(1))
    const messages = tm.consumer('released', { group: 'released', start: 'earliest' })[Symbol.asyncIterator]()
    const { value: message } = await messages.next()
    await messages.return()
    const result = tm.transaction(async (tx) => {
      await tx.send(output, { value: 'duplicate' })
      tx.ack(message!)
    })
    await expect(result).rejects.toMatchObject({ code: 'STALE_MEMBER_EPOCH', outcome: 'failed' })
    expect([await committedValues(tm, output), await committedCount(tm, 'released')]).toEqual([[], 0])
  })

  it.skipIf(isSecured)('refuses every way to commit an offset apart from its results', async () => {
    await prepare('misused', numbers(1))
    const group = { group: 'misused', start: 'earliest' } as const
    const ack = (message: Message<Buffer, Buffer>) => tm.transaction((tx) => tx.ack(message))
    await expect(tm.consumer('misused', group).run(ack)).rejects.toThrow("requires commit: 'manual'")
    await expect(tm.consumer('misused', { ...group, commit: 'manual' }).run(ack, { ordering: 'key' })).rejects.toThrow(
      "ordering: 'partition'",
    )
    await expect(tm.consumer('misused', { ...group, ...ONCE }).run(ack)).rejects.toThrow('does not support `tx.ack`')
    expect(() => tm.consumer('misused', { ...group, ...ONCE, commit: 'manual' } as never)).toThrow('does not support `commit`')
    await using member = tm.consumer('misused', { ...group, ...ONCE })
    // @ts-expect-error The type has no `seek`.
    expect(() => member.seek({ topic: 'misused', partition: 0, offset: 0n })).toThrow('does not support `seek`')
    // @ts-expect-error The type has no `commit`.
    await expect(member.commit()).rejects.toThrow('does not support `commit`')
    // @ts-expect-error The type has no iterator.
    await expect(Array.fromAsync(member)).rejects.toThrow('does not support iteration')
    // @ts-expect-error The message type has no `commit`.
    await expect(member.run((message) => message.commit())).rejects.toThrow('does not support `commit`')
    expect(await committedCount(tm, 'misused')).toBe(0)
  })
})

it('calls no handler twice and writes each result once when the group coordinator stops', async () => {
  const cluster = await SECURED_CLUSTER.deploy({
    failover: true,
    settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 3 } },
  })
  const { tm } = cluster
  await Promise.all(['in', 'out'].map((name) => cluster.createTopic(name, { partitions: 3 })))
  const send = (from: number) =>
    tm.producer().send(
      'in',
      numbers(100, from).map((value) => ({ key: value, value })),
    )
  const handled: string[] = []
  const member = tm.consumer('in', { group: 'g', ...ONCE })
  const run = member.run(async ({ value }, { tx }) => {
    handled.push(String(value))
    await tx.send('out', { key: value, value })
  })
  await send(0)
  await eventually(async () => expect(await committedCount(tm, 'g')).toBe(100))
  const { coordinatorId } = await tm.admin.groups.describe('g')
  await send(100)
  await Promise.all([(cluster.nodes.find(({ nodeId }) => nodeId === coordinatorId) as TestNode).stop(), send(200)])
  await send(300)
  await eventually(async () => expect(await committedCount(tm, 'g')).toBe(400))
  await Promise.all([member.close(), run])
  expect(sorted(handled)).toEqual(numbers(400))
  expect(sorted(await committedValues(tm, 'out'))).toEqual(numbers(400))
})
