/** Events, calls and failures that meet the end of a run, and mistakes that must not block a worker. */
import { describe, expect, it } from 'vitest'
import { json, workflow } from '../../../client/index.ts'
import type { AnyRun } from '../../integration/workflows/support.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { PARTS } from './job-fixture.ts'
import { DAY_MS, Order, withRuns } from './run-fixture.ts'

const Child = workflow('child', { events: { go: json() } })
const QUIET = { lease: '2s', onError() {} }
const ONCE = { retry: { attempts: 1 } }
const fail = () => Promise.reject(new Error('down'))

describe('an event is kept', () => {
  it('if it loses a race just before continueAs', () =>
    withRuns(async (s, runs) => {
      const work = async (input: unknown, run: AnyRun) => {
        if (input === 'next') return run.waitFor('go', { timeout: '5s' })
        await run.race('r', { go: run.waitFor('go'), tick: run.sleep('tick', '2s') })
        return run.continueAs('next')
      }
      const first = runs.work(work)
      await runs.start('a')
      await s.advance(1000)
      first.kill()
      await s.advance(3000)
      await s.cluster.run(runs.flow.signal('a', 'go', 1))
      runs.work(work)
      expect(await s.cluster.run(runs.flow.result('a'))).toEqual({ timedOut: false, value: 1 })
    }))

  it('if it ends an open wait while continueAs is in flight', () =>
    withRuns(async (s, runs) => {
      const { promise, resolve } = Promise.withResolvers<void>()
      runs.work(async (input, run) => {
        if (input === 'next') return run.waitFor('go', { timeout: '5s' })
        void run.waitFor('go')
        await run.step('a', () => promise)
        return run.continueAs('next')
      })
      await runs.start('a')
      await s.advance(200)
      const appends = s.cluster.network.hold(({ path, isAnswer }) => path.endsWith('/AppendToRuns') && !isAnswer)
      resolve()
      await s.advance(20)
      await s.cluster.run(runs.flow.signal('a', 'go', 1))
      appends.release()
      expect(await s.cluster.run(runs.flow.result('a'))).toEqual({ timedOut: false, value: 1 })
    }))

  it('if the wait that has lost a race has a `then`', () =>
    withRuns(async (s, runs) => {
      runs.work(async (_, run) => {
        await run.race('r', { go: run.waitFor('go').then(String), tick: run.sleep('tick', '1s') })
        return run.waitFor('go', { name: 'again', timeout: '10s' })
      })
      await runs.start('a')
      await s.advance(3000)
      await s.cluster.run(runs.flow.signal('a', 'go', 1))
      expect(await s.cluster.run(runs.flow.result('a'))).toEqual({ timedOut: false, value: 1 })
    }))
})

describe('a call', () => {
  it.each([
    ['child', '/AppendToRuns'],
    ['child', '/CancelRun'],
    ['job', '/AppendToRuns'],
    ['job', '/CancelJob'],
  ])('is undone if its %s completes while %s is in flight', (kind, path) =>
    withRuns(async (s, runs, jobs) => {
      const { tm } = s.cluster.openClient()
      const [charge, other] = [Promise.withResolvers<string>(), Promise.withResolvers<void>()]
      const undone: unknown[] = []
      const target = kind === 'job' ? openQueue(tm, PARTS) : tm.workflow(Child)
      jobs.work(PARTS, () => charge.promise)
      void tm.workflow(Child).work((_, run) => run.step('charge', () => charge.promise))
      const work = (_: unknown, run: AnyRun) =>
        Promise.all([
          run.call('pay', target as never, 'x', { undo: (paid: unknown) => undone.push(paid) }),
          run.step('b', () => other.promise, ONCE),
        ])
      void tm.workflow(Order).work(work, QUIET)
      await runs.start('a')
      await s.advance(2000)
      let count = 0
      const held = s.cluster.network.hold((message) => message.path.endsWith(path) && !message.isAnswer && count++ === 0)
      other.reject(new Error('down'))
      await s.until('the request is in flight', () => held.count > 0)
      charge.resolve('paid')
      await s.advance(200)
      held.release()
      await expect(s.cluster.run(runs.flow.result('a'))).rejects.toThrow('has failed: step b failed')
      expect(undone).toEqual(['paid'])
      await expect(s.cluster.run(runs.flow.retry('a'))).rejects.toThrow('was undone')
    }),
  )

  it('does not give up the undo of its child when its cancellation is repeated', () =>
    withRuns(async (s, runs, jobs) => {
      const child = (_: unknown, run: AnyRun) => run.step('charge', () => 1, { ...ONCE, undo: fail }).then(() => run.waitFor('go'))
      void s.cluster.openClient().tm.workflow(Child).work(child, QUIET)
      const startParent = () => {
        const { tm, process } = s.cluster.openClient()
        void tm.workflow(Order).work((_, run: AnyRun) => run.call('pay', tm.workflow(Child), 1), QUIET)
        return process
      }
      const first = startParent()
      await runs.start('a')
      await s.advance(2000)
      await s.cluster.run(runs.flow.cancel('a'))
      const held = s.cluster.network.hold(({ path, isAnswer }) => path.endsWith('/CancelRun') && isAnswer)
      await s.until('the child is cancelled', () => held.count > 0)
      first.kill()
      held.release()
      await s.advance(1000)
      startParent()
      await s.advance(20_000)
      expect(await runs.state('a')).toBe('cancelled')
      expect(await s.cluster.run(Array.fromAsync(jobs.app.tm.workflow(Child).list()))).toMatchObject([{ state: 'undo-failed' }])
    }))

  it('fails when the topic of its child can no longer be restored', () =>
    withRuns(async (s, runs, jobs) => {
      const startParent = () => {
        const { tm, process } = s.cluster.openClient()
        void tm.workflow(Order).work((_, run: AnyRun) => run.call('c', tm.workflow(Child), 1), QUIET)
        return process
      }
      const first = startParent()
      await runs.start('a')
      await s.advance(2000)
      first.kill()
      await s.cluster.run(s.admin.deleteTopic('workflow.child'))
      for (const ms of [0, 30 * DAY_MS, DAY_MS]) await jobs.skip(ms)
      startParent()
      await expect(s.cluster.run(runs.flow.result('a'))).rejects.toThrow('the topic of its workflow was deleted')
    }))

  it('leaves the failure of a child that it no longer awaits to an operator', () =>
    withRuns(async (s, runs, jobs) => {
      const { tm } = s.cluster.openClient()
      const child = (_: unknown, run: AnyRun) => run.sleep('first', '1s').then(() => run.step('a', fail, ONCE))
      void tm.workflow(Child).work(child, QUIET)
      void tm.workflow(Order).work((_, run: AnyRun) => run.race('r', { c: run.call('c', tm.workflow(Child), 1), t: run.sleep('t', 100) }))
      await runs.start('a')
      await s.advance(3000)
      expect(await runs.state('a')).toBe('completed')
      expect(await s.cluster.run(Array.fromAsync(jobs.app.tm.workflow(Child).list()))).toMatchObject([{ state: 'failed' }])
      expect(runs.warnings).toEqual([expect.stringMatching(/^WORKFLOW_RUNS_FAILED.*child/)])
    }))

  it('frees its worker for a child of the same workflow, whose step is retried', () =>
    withRuns(async (s, runs) => {
      const flow = s.cluster.openClient().tm.workflow(Order)
      const flaky = ({ attempt }: { attempt: number }) => (attempt === 1 ? fail() : 'done')
      void flow.work((input, run: AnyRun) => (input === 'a' ? run.call('c', flow, 'b') : run.step('flaky', flaky)), QUIET)
      await runs.start('a')
      await s.advance(20_000)
      expect(await runs.state('a')).toBe('completed')
    }))
})

it('runs again, with one retry, the steps that have failed together and one whose error was wrapped', () =>
  withRuns(async (s, runs) => {
    let isUp = false
    const calls: string[] = []
    runs.work(async (id, run) => {
      const step = (name: string) => run.step(name, () => (isUp ? calls.push(name) : fail()), ONCE)
      await step('handled').catch(() => run.step('fallback', () => 1))
      if (id === 'together') return Promise.all(['a', 'b', 'c'].map(step))
      return step('d').catch(({ message }: Error) => Promise.reject(new Error(`wrapped: ${message}`)))
    })
    for (const id of ['together', 'wrapped']) await runs.start(id)
    await s.advance(1000)
    isUp = true
    for (const id of ['together', 'wrapped']) await s.cluster.run(runs.flow.retry(id).then(() => runs.flow.result(id)))
    expect(calls).toEqual(['a', 'b', 'c', 'd'])
  }))

it.each<[string, string, (run: AnyRun) => unknown]>([
  [
    'a wait that is awaited after it has lost',
    'it is awaited after it has lost a race',
    async (run) => {
      const go = run.waitFor('go')
      await run.race('r', { go, remind: run.sleep('remind', '1s') })
      await go
    },
  ],
  [
    'a step inside an undo',
    'could not be undone: step undo:a failed: step refund of',
    (run) => run.step('a', () => 1, { undo: () => run.step('refund', () => 1) }).then(fail),
  ],
  ['a number as the retry policy', 'such as { attempts: 1 }', (run) => run.step('a', fail, { retry: 1 as never })],
  ['a sleep without a name', 'a duration or a Date', (run) => run.sleep('1s', undefined as never)],
  ['a sleep until the date from a step', 'pass new Date(text)', async (run) => run.sleep('b', await run.step('a', () => new Date(0)))],
  ['a function as a branch', 'call it, and pass its promise', (run) => run.race('r', { a: (() => 1) as never })],
])('names the mistake in %s', (_, message, work) =>
  withRuns(async (s, runs) => {
    runs.work((_input, run) => work(run))
    await runs.start('a')
    await expect(s.cluster.run(runs.flow.result('a'), 60_000)).rejects.toThrow(message)
  }),
)
