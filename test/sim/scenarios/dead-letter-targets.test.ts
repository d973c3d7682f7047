/** Two queues share a dead-letter target, and the letters of one are redriven, while random faults are injected. */
import { expect, it, vi } from 'vitest'
import type { Message } from '../../../client/index.ts'
import { Reject } from '../../../client/queue/reject.ts'
import { TARGET_KEY } from '../../../protocol/jobs/dead-letter-targets.ts'
import { DEAD_HEADERS } from '../../../protocol/jobs/dead-letters.ts'
import { between, streamOf } from '../../support/random.ts'
import { Faults } from '../faults.ts'
import { play } from './scenario.ts'

const JOBS = 30

it.each([1, 2, 4, 5])(
  'loses no job, and redrives each letter of one source once, for its group alone, and none of the other: seed %i',
  (seed) =>
    play({ seed }, async (s) => {
      const { cluster, admin } = s
      const { tm, process } = cluster.openClient('app')
      const [chance, faults] = [streamOf(seed, 'steps'), new Faults(cluster, streamOf(seed, 'faults'))]
      const sleep = (ms: number) => new Promise<void>((resolve) => void process.timers.after(ms, resolve))
      const valuesOf = async (topic: string) =>
        (await cluster.run(Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' })))).map(({ value }) => String(value)).sort()
      const jobsOf = (topic: string) => Array.from({ length: JOBS }, (_, at) => `${topic}${at}`)
      const redrive = () => admin.queues.deadLetters.redrive({ topic: 'a', group: 'g' })

      await cluster.run(admin.createTopic('target', { partitions: 2, replicas: 3 }))
      for (const topic of ['a', 'b']) {
        await cluster.run(admin.createTopic(topic, { partitions: 3, replicas: 3, configs: { [TARGET_KEY]: 'target' } }))
        await cluster.run(
          tm.producer().send(
            topic,
            jobsOf(topic).map((value) => ({ key: value, value })),
          ),
        )
        void tm.queue(topic, { group: 'g' }).work(
          async ({ headers }) => {
            if (headers.has(DEAD_HEADERS.count)) return
            await sleep(200)
            throw new Reject('first delivery')
          },
          { lease: '2s', retry: { attempts: 100 }, onError: () => {} },
        )
      }
      const seenByOthers = { queue: new Set<string>(), group: new Set<string>() }
      const noteIn =
        (seen: Set<string>) =>
        ({ value, partition, offset }: Message<Buffer, Buffer>) =>
          void seen.add(`${String(value)} ${partition}-${offset}`)
      void tm.queue('a', { group: 'other-queue' }).work(noteIn(seenByOthers.queue), { lease: '2s', retry: { attempts: 100 } })
      void tm.consumer('a', { group: 'other-group', start: 'earliest' }).run(noteIn(seenByOthers.group))
      let redriving: Promise<unknown> | undefined
      for (let step = 0; step < 100; step++) {
        redriving ??= redrive()
          .catch(() => {})
          .finally(() => (redriving = undefined))
        await s.advance(between(chance, 5, 300))
        await vi.dynamicImportSettled()
        if (step % 5 === 4) faults.step()
      }
      faults.heal()
      await s.advance(30_000)
      await cluster.run(redrive())

      // A crash can leave a second letter of a job.
      const letters = await valuesOf('target')
      expect(new Set(letters)).toEqual(new Set([...jobsOf('a'), ...jobsOf('b')]))
      const ofA = letters.filter((value) => value.startsWith('a'))
      expect(await valuesOf('a')).toEqual([...jobsOf('a'), ...ofA].sort())
      expect(await valuesOf('b')).toHaveLength(JOBS)
      for (const seen of Object.values(seenByOthers))
        expect(Array.from(seen, (text) => text.replace(/ .*/, '')).sort()).toEqual(jobsOf('a').sort())
      expect(await cluster.run(admin.queues.deadLetters.list({ topic: 'b', group: 'g' }))).toMatchObject({
        count: letters.length - ofA.length,
      })
    }),
)
