/** Processors under seeded faults must give the results of a plain model. `PROCESSOR_SEEDS` sets the number of seeds. */
import { cpSync, existsSync, mkdtempDisposableSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { json, topic } from '../../../../client/index.ts'
import { tumbling } from '../../../../client/streams/index.ts'
import { keyIn } from '../../../support/keys.ts'
import { between, chanceOf, pick } from '../../../support/random.ts'
import { withJobs } from '../../scenarios/job-fixture.ts'
import '../../stream-modules.ts'
import { eventsOf, GRACE_MS, KINDS, Left, Out, Right } from './model.ts'

const SEEDS = Array.from(
  { length: Number(process.env['PROCESSOR_SEEDS'] ?? 5) },
  (_, seed) => [Object.keys(KINDS)[seed % 5]!, seed] as const,
)
const ROUNDS = 12

it.each(SEEDS)('%s with seed %i', (name, seed) =>
  withJobs({ seed }, async (s, { app }) => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-state-'))
    const [{ cluster }, chance, kind] = [s, chanceOf(seed), KINDS[name]!]
    for (const { name: created } of [Left, Right, Out]) await cluster.run(s.admin.createTopic(created, { partitions: 2 }))
    // Whether an event of a join is late depends on when the other input's events arrive.
    const streams = [0, 1].map((partition) =>
      eventsOf(chance, 10 * ROUNDS, kind.isJoin ? GRACE_MS : 3 * GRACE_MS).map((event) => ({
        ...event,
        key: keyIn(partition, 2, event.key),
      })),
    )
    const failures: unknown[] = []
    const start = (at: number, idle = '1d') => {
      const { tm, process } = cluster.openClient()
      const options = { group: 'g', grace: GRACE_MS, idle, sessionTimeout: '1s', directory: join(directory.path, `${at}`) }
      const processor = tm.processor(kind.isJoin ? [Left, Right] : [Left], { ...options, time: ({ value }) => value.at })
      processor.run(kind.handlers()).catch((error) => failures.push(error))
      return { process, processor }
    }
    const members = [start(0), start(1)]
    for (let round = 0; round < ROUNDS; round++) {
      const sent = app.tm.transaction(async (tx) => {
        for (const events of streams)
          for (const value of events.slice(10 * round, 10 * round + 10))
            await tx.send(kind.isJoin && !value.isLeft ? Right : Left, { key: value.key, value })
      })
      await cluster.run(sent, 120_000)
      await s.advance(between(chance, 0, 40))
      const [at, node] = [pick(chance, [0, 1]), s.node(pick(chance, [1, 2, 3]))]
      const [{ process, processor }, own, copy] = [members[at]!, join(directory.path, `${at}`), join(directory.path, `${at}.copy`)]
      const fault = pick(chance, ['kill', 'freeze', 'node', 'delete', 'copy', 'copy'])
      if (fault === 'kill') process.kill()
      else if (fault === 'freeze') process.pause()
      else if (fault === 'node') node.kill()
      else await cluster.run(processor.close(), 120_000)
      if (fault === 'copy' && !existsSync(copy) && existsSync(own)) cpSync(own, copy, { recursive: true })
      else if (fault === 'copy' || fault === 'delete') rmSync(own, { recursive: true, force: true })
      if (fault === 'copy' && existsSync(copy) && !existsSync(own)) cpSync(copy, own, { recursive: true })
      await s.advance(between(chance, 0, 3000))
      if (fault === 'freeze') process.resume()
      else if (fault === 'node') node.start()
      else members[at] = start(at)
      await s.advance(between(chance, 0, 4000))
    }
    await cluster.run(Promise.all(members.map(({ processor }) => processor.close())), 120_000)
    const last = start(0, '1s').processor
    await s.advance(40_000)
    await cluster.run(last.close())
    const read = (name: string) => cluster.run(Array.fromAsync(app.tm.consumer(name, { start: 'earliest', end: 'now' })))
    const late: number[] = []
    const expected = streams.flatMap((events) => kind.expected(events, late)).map(([key, value]) => `${key} ${JSON.stringify(value)}`)
    expect(failures).toEqual([])
    expect((await read('out')).map(({ key, value }) => `${String(key)} ${String(value)}`).sort()).toEqual(expected.sort())
    expect((await read('g.late')).map(({ value }) => String(JSON.parse(String(value)).id)).sort()).toEqual(late.map(String).sort())
    const state = new Map((await read('g.state')).map(({ partition, key, value }) => [`${partition} ${String(key)}`, value]))
    expect([...state].flatMap(([id, value]) => (value === null ? [] : [id])).sort()).toEqual(['0 #', '1 #'])
  }),
)

it.each(SEEDS.map(([, seed]) => seed))('a backlog from a route and a processor is not late, with seed %i', (seed) =>
  withJobs({ seed }, async (s, { app }) => {
    using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-state-'))
    const [{ cluster }, chance] = [s, chanceOf(seed)]
    const Mixed = topic('mixed', { key: 'string', value: json() })
    for (const [{ name }, partitions] of [
      [Left, 4],
      [Right, 4],
      [Mixed, 2],
      [Out, 1],
    ] as const)
      await cluster.run(s.admin.createTopic(name, { partitions }))
    const baseMs = app.process.clock.now() - 86_400_000
    const events = Array.from({ length: 400 }, (_, id) => ({ key: `${id % 23}`, at: baseMs + id * 30_000, id, isLeft: chance() < 0.5 }))
    const sent = events.map((value) => app.tm.producer().send(value.isLeft ? Left : Right, { key: value.key, value, timestamp: value.at }))
    await cluster.run(Promise.all(sent))
    const failures: unknown[] = []
    const start = (at: number) => {
      const { tm, process } = cluster.openClient()
      const options = { group: `stage-${at}`, sessionTimeout: '1s', directory: directory.path }
      const running =
        at === 0
          ? tm.processor(Left, options).run({ record: ({ key, value }, { tx }) => tx.send(Mixed, { key, value }) })
          : tm.processor(Mixed, options).run(tumbling('1m', { initial: () => 0, add: (sum) => sum + 1, to: Out }))
      running.catch((error) => failures.push(error))
      return process
    }
    const members = [start(0), start(1)]
    await s.advance(between(chance, 0, 3000))
    await cluster.run(s.admin.routes.create('copy', { from: Right.name, to: Mixed.name, start: 'earliest' }), 120_000)
    for (let round = 0; round < 6; round++) {
      const [at, node] = [pick(chance, [0, 1, 2]), s.node(pick(chance, [1, 2, 3]))]
      ;(members[at] ?? node).kill()
      await s.advance(between(chance, 0, 1000))
      if (at === 2) node.start()
      else members[at] = start(at)
      await s.advance(between(chance, 2000, 8000))
    }
    await s.advance(150_000)
    const read = (name: string) => cluster.run(Array.fromAsync(app.tm.consumer(name, { start: 'earliest', end: 'now' })))
    const results = (await read('out')).map(({ key, value }) => `${String(key)} ${JSON.parse(String(value)).start}`)
    expect([failures, await read('stage-1.late')]).toEqual([[], []])
    expect(results.sort()).toEqual(events.map(({ key, at }) => `${key} ${at - (at % 60_000)}`).sort())
  }),
)
