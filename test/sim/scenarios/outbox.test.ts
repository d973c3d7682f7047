/** Relays of an outbox in SQLite under seeded faults, which strike between any two messages. `OUTBOX_SEEDS` sets the number of seeds. */
import { DatabaseSync } from 'node:sqlite'
import { expect, it } from 'vitest'
import { FULL_ACCESS } from '../../../broker/access/access.ts'
import { healthWarnings } from '../../../broker/outbox/monitoring.ts'
import { json, sqliteOutbox, workflow } from '../../../client/index.ts'
import { chanceOf } from '../../support/random.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import '../stream-modules.ts'
import { PARTS, withJobs } from './job-fixture.ts'

const Tally = workflow('tally', { events: { add: json<number>() } })
const SEEDS = Array.from({ length: Number(process.env['OUTBOX_SEEDS'] ?? 2) }, (_, at) => at + 1)
const OPTIONS = { sessionTimeout: '1s' }

it.each(SEEDS)('publishes records, jobs and signals once and in order, with seed %i', (seed) =>
  withJobs({ seed }, async (s, jobs) => {
    const { cluster } = s
    const random = chanceOf(seed)
    const db = new DatabaseSync(':memory:')
    const outbox = sqliteOutbox(db)
    const failures: unknown[] = []
    const startRelay = () => {
      const { tm, process } = cluster.openClient()
      outbox.relay(tm, OPTIONS).catch((error) => failures.push(error))
      return process
    }
    const written: string[] = []
    const write = (): void => {
      const value = String(written.length)
      outbox.send(db, 'events', { key: 'k', value })
      outbox.add(db, openQueue(jobs.app.tm, PARTS), value, { key: 'k' })
      outbox.signal(db, Tally, 'a', 'add', written.push(value), { start: { input: null } })
    }
    await cluster.run(s.admin.createTopic('events', { partitions: 1 }))
    const relays = [startRelay(), startRelay()]
    const healing: (() => void)[] = []
    for (let round = 0; round < 30; round++) {
      for (const heal of healing.splice(0)) heal()
      await s.advance(random() * 2000)
      write()
      await s.advance(random() * 30)
      write()
      const [at, node, choice] = [Math.floor(random() * 2), s.node(1 + Math.floor(random() * 3)), random()]
      if (choice < 0.2) {
        relays[at]!.kill()
        relays[at] = startRelay()
      } else if (choice < 0.5) {
        relays[at]!.pause()
        healing.push(() => relays[at]!.resume())
      } else if (choice < 0.65) {
        node.kill()
        healing.push(() => void node.start())
      } else {
        // The relay dies with a request or a response in flight, which arrives after its successor has begun.
        const isAnswer = random() < 0.5
        // One choice per method, because the status of a call cannot overtake its response.
        const picks = new Map<string, boolean>()
        const isPicked = (path: string) =>
          picks.getOrInsertComputed(path, () => /Transactions\/|CommitOffsets/.test(path) && random() < 0.5)
        const held = cluster.network.hold((message) => message.isAnswer === isAnswer && isPicked(message.path))
        await s.advance(100)
        relays[at]!.pause()
        healing.push(held.release.bind(held), () => relays[at]!.resume())
      }
      await s.advance(random() * 4000)
    }
    for (const heal of healing) heal()
    await s.until('the outbox is empty', () => db.prepare('SELECT 1 FROM tidemark_outbox').get() === undefined, 300_000)
    await s.advance(10_000)
    const valuesOf = (name: string) =>
      cluster.run(Array.fromAsync(jobs.app.tm.consumer(name, { start: 'earliest', end: 'now' }), ({ value }) => String(value)))
    expect(failures).toEqual([])
    expect(await valuesOf('events')).toEqual(written)
    expect(await valuesOf(PARTS)).toEqual(written)
    const signals = (await cluster.run(jobs.app.tm.workflow(Tally).history('a'))).map(({ result }) => result)
    expect(signals).toEqual(written.map((_, at) => at + 1))
  }),
)

it('waits while the application has a transaction open or the group is paused, and is reported once it is gone', () =>
  withJobs({ nodeCount: 1, replicas: 1 }, async (s, jobs) => {
    const db = new DatabaseSync(':memory:')
    const outbox = sqliteOutbox(db)
    const { tm, process } = s.cluster.openClient()
    const warnings = () => healthWarnings(FULL_ACCESS, s.node(1).life!.inside!.broker()!).map(({ message }) => message)
    void outbox.relay(tm, OPTIONS)
    await s.advance(2000)
    db.exec('BEGIN')
    outbox.send(db, PARTS, { value: 'rolled back' })
    await s.advance(1000)
    db.exec('ROLLBACK')
    await s.cluster.run(s.admin.groups.pause(`outbox.sqlite.${String(db.prepare('SELECT id FROM tidemark_outbox_relay').get()?.['id'])}`))
    await s.advance(3000)
    outbox.send(db, PARTS, { value: 'paused' })
    db.exec('UPDATE tidemark_outbox SET created_at = created_at - 600000')
    await s.advance(10_000)
    expect(warnings()).toEqual([expect.stringContaining('has a row that has waited 10 minutes')])
    expect(await s.cluster.run(s.admin.offsets(PARTS))).toMatchObject([{ highWatermark: 0n }])
    process.kill()
    await jobs.skip(300_000)
    expect(warnings()).toEqual([expect.stringContaining('has no working relay')])
  }))

it('publishes in order while the leader stays slow, after the topic of the relays is deleted, and past a topic with a similar name', () =>
  withJobs({ seed: 1 }, async (s, jobs) => {
    const db = new DatabaseSync(':memory:')
    const outbox = sqliteOutbox(db)
    await s.cluster.run(s.admin.createTopic('events', { partitions: 1 }))
    const { leader } = (await s.cluster.run(s.admin.describeTopic('events'))).partitions[0]!
    s.node(leader!).disk.slowness = 200
    void outbox.relay(s.cluster.openClient().tm, OPTIONS)
    const written = Array.from({ length: 40 }, (_, at) => String(at))
    for (const value of written) {
      outbox.send(db, 'events', { key: 'k', value })
      if (value === '10') outbox.send(db, 'old.outbox.relays', { value })
      await s.advance(500)
    }
    const isDrained = () => db.prepare('SELECT 1 FROM tidemark_outbox WHERE error IS NULL').get() === undefined
    await s.until('the outbox is empty', isDrained, 300_000)
    await s.cluster.run(s.admin.deleteTopic('outbox.relays'))
    outbox.send(db, 'events', { key: 'k', value: 'last' })
    await s.until('the outbox is empty again', isDrained, 300_000)
    await s.advance(10_000)
    const records = jobs.app.tm.consumer('events', { start: 'earliest', end: 'now' })
    expect(await s.cluster.run(Array.fromAsync(records, ({ value }) => String(value)))).toEqual([...written, 'last'])
    expect(await outbox.refused()).toMatchObject([{ topic: 'old.outbox.relays', error: expect.stringMatching(/^UNKNOWN_TOPIC/) }])
  }))
