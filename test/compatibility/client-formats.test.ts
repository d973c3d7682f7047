/**
 * The formats that clients store: `client-formats/processor-1.json` has the changelog of each kind of handler after half of a stream,
 * `client-formats/processor-origins.json` one whose time is held back for the origins of its input, and
 * `client-formats/outbox-1.sql` is an outbox in SQLite whose relay has begun a batch. Never rewrite them.
 */
import { mkdtempDisposableSync, readFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { expect, it } from 'vitest'
import { json, sqliteOutbox, workflow } from '../../client/index.ts'
import { startTidemark } from '../../testing/index.ts'
import { recordsOf } from '../integration/outbox/support.ts'
import { type Event, GRACE_MS, KINDS, Left, Out, Right } from '../sim/pipelines/processors/model.ts'

interface Stored {
  readonly events: readonly Event[]
  readonly offsets: Readonly<Record<string, number>>
  readonly changelog: readonly (readonly [key: string, base64: string])[]
  readonly results: readonly string[]
}

const read = (name: string): string => readFileSync(join(import.meta.dirname, 'client-formats', name), 'utf8')

const STATES = ['processor-1', 'processor-origins'].flatMap((file) =>
  Object.entries<Stored>(JSON.parse(read(`${file}.json`))).map(([name, stored]) => [name, file, stored] as const),
)

it.for(STATES)('a processor continues the state of %s in %s', async ([name, , stored]) => {
  await using node = await startTidemark()
  await using tm = await node.connect()
  using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-state-'))
  const kind = KINDS[name]!
  for (const one of [Left, Right, Out]) await tm.admin.createTopic(one, { partitions: 1 })
  await tm.admin.createTopic('g.state', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
  await tm.producer().send(
    'g.state',
    stored.changelog.map(([key, value]) => ({ key, value: Buffer.from(value, 'base64') })),
  )
  await Promise.all(
    stored.events.map((value) => tm.producer().send(kind.isJoin && !value.isLeft ? Right : Left, { key: value.key, value })),
  )
  const start = { offset: (topic: string) => stored.offsets[topic]! }
  const options = { group: 'g', start, grace: GRACE_MS, directory: directory.path }
  await using processor = tm.processor(kind.isJoin ? [Left, Right] : [Left], { ...options, time: ({ value }) => value.at })
  void processor.run(kind.handlers())
  await node.advanceTime('1m')
  const expected = kind.expected(stored.events, []).map(([key, value]) => `${key}=${JSON.stringify(value)}`)
  await expect.poll(async () => [...stored.results, ...(await recordsOf(tm, 'out'))].sort()).toEqual(expected.sort())
})

it('a relay publishes the rows of a stored outbox', async () => {
  await using node = await startTidemark()
  await using tm = await node.connect()
  for (const name of ['orders', 'emails']) await tm.admin.createTopic(name)
  const db = new DatabaseSync(':memory:')
  db.exec(read('outbox-1.sql'))
  const orders = tm.workflow(workflow('order', { events: { paid: json() } }))
  void orders.work(async (input, run) => [input, (await run.waitFor('paid')).value])
  void sqliteOutbox(db).relay(tm)
  await expect.poll(() => orders.result('a')).toEqual([30, 'card'])
  expect(await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }), (one) => one.toJSON?.())).toMatchObject([
    { key: 'ada', value: '30', headers: { text: 'ü' }, headersBase64: { bytes: '/w==' } },
  ])
  expect(await tm.queue('emails', { group: 'mailers' }).status('receipt')).toMatchObject({ state: 'waiting' })
})
