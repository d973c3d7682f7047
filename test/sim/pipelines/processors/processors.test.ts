/** Processors under seeded faults must give the results of a plain model. `PROCESSOR_SEEDS` sets the number of seeds. */
import { cpSync, existsSync, mkdtempDisposableSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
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
    const streams = [0, 1].map(() => eventsOf(chance, 10 * ROUNDS, kind.isJoin ? GRACE_MS : 3 * GRACE_MS))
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
        for (const [partition, events] of streams.entries())
          for (const value of events.slice(10 * round, 10 * round + 10))
            await tx.send(kind.isJoin && !value.isLeft ? Right : Left, { key: value.key, value, partition })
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
