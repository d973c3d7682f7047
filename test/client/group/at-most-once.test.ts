/** At-most-once members that join and leave cleanly lose no records, with any consumption API. Runs on virtual time. */
import { describe, expect, it } from 'vitest'
import { join, type Member, outcomeOf, send, world } from './sim-support.ts'

const COUNT = 60

type Take = (values: readonly { readonly value: Buffer | null }[]) => void

const READING: Readonly<Record<string, (member: Member, take: Take) => Promise<void>>> = {
  run: (member, take) => member.run((message) => take([message])),
  iterator: async (member, take) => {
    for await (const message of member) take([message])
  },
  batches: async (member, take) => {
    for await (const { messages } of member.batches()) take(messages)
  },
}

describe.each(Object.entries(READING))('at-most-once with %s', (_, read) => {
  it.each([
    ['closes', false],
    ['is rebalanced', true],
  ])('loses nothing when a member %s while it commits', async (_how, isShared) => {
    const w = await world(2)
    // Send the records separately, so that each has its own batch.
    for (let n = 0; n < COUNT; n++) await send(w, 1, n % 2, n)
    const seen: string[] = []
    const start = (name: string): { readonly member: Member; readonly reading: { readonly isOver: boolean; readonly error?: unknown } } => {
      const { member } = join(w, name, { delivery: 'at-most-once' })
      return { member, reading: outcomeOf(read(member, (messages) => void seen.push(...messages.map(({ value }) => String(value))))) }
    }
    const lasting = isShared ? start('lasting') : undefined
    for (let round = 0; round < 12; round++) {
      const { member, reading } = start(`passing ${round}`)
      await w.cluster.run(new Promise<void>((resolve) => void member.on('assigned', () => resolve())))
      await w.cluster.advance(3 + round)
      await w.cluster.run(member.close())
      await w.cluster.until(() => reading.isOver, 1000)
      expect(reading.error).toBeUndefined()
    }
    const last = lasting ?? start('last')
    await w.cluster.advance(20_000)
    await w.cluster.run(last.member.close())
    expect(seen.map(Number).sort((a, b) => a - b)).toEqual([...Array(COUNT).keys()])
  })
})

it('a member continues when the topic that it was about to commit is deleted', async () => {
  const w = await world()
  const { tm } = w.outside
  await w.cluster.run(tm.admin.createTopic('other'))
  await send(w, 2)
  const seen: string[] = []
  const member = w.cluster
    .openClient('member')
    .tm.consumer(['orders', 'other'], { group: 'billing', start: 'earliest', delivery: 'at-most-once' })
  const run = outcomeOf(
    member.run(async ({ topic }) => {
      seen.push(topic)
      if (topic === 'orders') await tm.admin.deleteTopic('orders')
    }),
  )
  await w.cluster.advance(5000)
  await w.cluster.run(tm.producer().send('other', { value: 'x' }))
  await w.cluster.advance(5000)
  expect([seen, run.error]).toEqual([['orders', 'other'], undefined])
})

it('a member continues after an outage that is shorter than its session timeout', async () => {
  const w = await world()
  await send(w, COUNT)
  const { client, member } = join(w, 'member', { delivery: 'at-most-once', sessionTimeout: '3m' })
  const seen: string[] = []
  const run = outcomeOf(
    member.run(({ value }) => {
      seen.push(String(value))
      if (seen.length === COUNT / 2) w.cluster.split([client.process.host], ['n1'])
    }),
  )
  await w.cluster.advance(60_000)
  w.cluster.network.heal()
  await w.cluster.advance(10_000)
  expect([seen.map(Number), run]).toEqual([[...Array(COUNT).keys()], { isOver: false }])
})
