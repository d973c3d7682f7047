/** Runs and job output over long times, across restarts, and with late messages. */
import { expect, it } from 'vitest'
import type { OutputItem } from '../../../client/index.ts'
import { JOB_OUTPUT_TOPIC, RUNS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { AnyRun } from '../../integration/workflows/support.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import type { CallMessage } from '../network.ts'
import { PARTS } from './job-fixture.ts'
import { DAY_MS, withRuns } from './run-fixture.ts'

it('deletes finished runs after a day, and keeps a sleeping and a failed run for a year', () =>
  withRuns(async (s, runs, jobs) => {
    const work = async (id: unknown, run: AnyRun) => {
      await run.step('big', () => (id === 'fails' ? Promise.reject(new Error('no')) : 'x'.repeat(20_000)), { retry: { attempts: 1 } })
      if (id === 'sleeps') await run.sleep('year', '365d')
    }
    const worker = runs.work(work)
    for (const id of ['sleeps', 'fails', ...'abcdefghijklmnopqrstuvwxyz'.split('')]) await runs.start(id)
    await s.advance(2000)
    worker.kill()
    const bytesBefore = runs.broker.workflows.runs.memoryBytes
    await jobs.skip(DAY_MS - 60_000)
    expect(await runs.state('a')).toBe('completed')
    await jobs.skip(120_000)
    expect(runs.broker.workflows.runs.memoryBytes).toBeLessThan(bytesBefore / 10)
    await jobs.skip(10 * DAY_MS)
    await runs.restart()
    const shards = runs.broker.workflows.runs.active()
    expect(
      shards.reduce((sum, { partition }) => sum + s.cluster.partitionOf(s.node(1), RUNS_TOPIC, partition)!.log.describe().sizeBytes, 0),
    ).toBeLessThan(40_000)
    expect([await runs.state('a'), await runs.state('fails'), await runs.state('sleeps')]).toEqual(['UNKNOWN_RUN', 'failed', 'suspended'])
    await jobs.skip(355 * DAY_MS)
    await runs.start('a')
    runs.work(work)
    await s.cluster.run(Promise.all(['a', 'sleeps'].map((id) => runs.flow.result(id))))
  }))

it('warns of runs without a worker for their version, of a backlog and of failed runs', () =>
  withRuns(async (s, runs, jobs) => {
    await runs.start('a')
    await s.advance(11_000)
    expect(runs.warnings).toEqual([expect.stringMatching(/^WORKFLOW_WITHOUT_WORKERS: workflow order .* no worker has version 1/)])
    await s.cluster.run(s.admin.groups.pause('workflow.order'))
    await jobs.skip(15 * 60_000)
    runs.work(() => Promise.reject(new Error('no')))
    await s.advance(2000)
    expect(runs.warnings).toEqual([expect.stringMatching(/^WORKFLOW_RUNS_WAITING: .*15 minutes/)])
    await s.cluster.run(s.admin.groups.resume('workflow.order'))
    await s.advance(1000)
    expect(runs.warnings).toEqual([expect.stringMatching(/^WORKFLOW_RUNS_FAILED/)])
    await s.cluster.run(runs.flow.cancel('a'))
    expect(runs.warnings).toEqual([])
  }))

it('stops a run that crashes its workers, and not the runs beside it', () =>
  withRuns(async (s, runs) => {
    for (const id of ['a', 'poison', 'b']) await runs.start(id)
    const start = (): void =>
      runs
        .work((id, run, kill) => run.step('work', () => id === 'poison' && kill()), { concurrency: 10 })
        .onDeath(() => s.cluster.time.after(1, start))
    start()
    await expect(s.cluster.run(runs.flow.result('poison'))).rejects.toThrow('it may be crashing its workers')
    await s.advance(3000)
    expect([await runs.state('a'), await runs.state('b')]).toEqual(['completed', 'completed'])
  }))

it.each([
  ['the responses with its leases are late', ({ path, isAnswer }: CallMessage) => path.endsWith('/LeaseRuns') && isAnswer, 0],
  ['the responses to its appends are late', ({ path, isAnswer }: CallMessage) => path.endsWith('/AppendToRuns') && isAnswer, 20],
  ['its appends are late', ({ path, isAnswer }: CallMessage) => path.endsWith('/AppendToRuns') && !isAnswer, 20],
])('does not stop a run after one crash, although many leases have expired because %s', (_, isLate, gapMs) =>
  withRuns(async (s, runs) => {
    let isStuck = false
    const stuck = runs.work((_input, run) => run.step('work', () => new Promise(() => (isStuck = true))))
    await s.advance(1000)
    void runs.flow.start('a', { id: 'a' })
    for (let round = 0; round < 12; round++) {
      const held = s.cluster.network.hold(isLate)
      await s.advance(6000)
      held.release()
      if (gapMs > 0) await s.advance(round % 2 === 0 ? 1 : gapMs)
    }
    await s.advance(1000)
    expect([isStuck, await runs.state('a')]).toEqual([true, 'running'])
    stuck.kill()
    runs.work((_input, run) => run.step('work', () => 'done'))
    expect(await s.cluster.run(runs.flow.result('a'))).toBe('done')
  }),
)

it('stops a run that blocks its worker for longer than the lease', () =>
  withRuns(async (s, runs) => {
    const block = (): Promise<never> => {
      worker.pause()
      s.cluster.time.after(5000, () => worker.resume())
      return new Promise(() => {})
    }
    const worker = runs.work((_, run) => run.step('work', block))
    await runs.start('a')
    await expect(s.cluster.run(runs.flow.result('a'))).rejects.toThrow('it may be crashing its workers')
  }))

it('does not replay a run whose next lease overtakes the response to its suspension', () =>
  withRuns(async (s, runs) => {
    let calls = 0
    runs.work(
      (_, run) => {
        calls++
        return run.sleep('short', 10)
      },
      { concurrency: 2 },
    )
    await s.advance(1000)
    const answers = s.cluster.network.hold(({ path, isAnswer }) => path.endsWith('/AppendToRuns') && isAnswer)
    await runs.start('a')
    await s.until('the run is suspended', () => answers.count > 0)
    await s.advance(60)
    answers.release()
    await s.cluster.run(runs.flow.result('a'))
    expect(calls).toBe(1)
  }))

it('records nothing of a worker that has lost its lease', () =>
  withRuns(async (s, runs) => {
    const appends = s.cluster.network.hold(({ path, isAnswer }) => path.endsWith('/AppendToRuns') && !isAnswer)
    const late = runs.work((_, run) => run.step('a', () => 'late'))
    await runs.start('a')
    await s.until('the append is in flight', () => appends.count > 0)
    late.pause()
    let hasStarted = false
    const { promise, resolve } = Promise.withResolvers<string>()
    runs.work((_, run) =>
      run.step('a', () => {
        hasStarted = true
        return promise
      }),
    )
    await s.until('another worker has the run', () => hasStarted)
    appends.release()
    await s.advance(100)
    resolve('current')
    expect(await s.cluster.run(runs.flow.result('a'))).toBe('current')
  }))

it('starts no step in a worker that thaws after its lease has expired', () =>
  withRuns(async (s, runs) => {
    const calls: string[] = []
    const work = (worker: string) => (_: unknown, run: AnyRun) => run.step('a', () => 1).then(() => run.step('b', () => calls.push(worker)))
    const answers = s.cluster.network.hold(({ path, isAnswer }) => path.endsWith('/AppendToRuns') && isAnswer)
    const frozen = runs.work(work('frozen'))
    await runs.start('a')
    await s.until('the response is in flight', () => answers.count > 0)
    frozen.pause()
    answers.release()
    runs.work(work('current'))
    await s.cluster.run(runs.flow.result('a'))
    frozen.resume()
    await s.advance(1000)
    expect(calls).toEqual(['current'])
  }))

it('wakes a run whose event arrives while it is being suspended', () =>
  withRuns(async (s, runs) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    runs.work((_, run) => Promise.all([run.waitFor('go'), run.step('a', () => promise)]))
    await runs.start('a')
    await s.advance(200)
    const appends = s.cluster.network.hold(({ path, isAnswer }) => path.endsWith('/AppendToRuns') && !isAnswer)
    resolve()
    await s.advance(20)
    await s.cluster.run(runs.flow.signal('a', 'go', 1))
    appends.release()
    expect(await s.cluster.run(runs.flow.result('a'))).toMatchObject([{ value: 1 }, null])
  }))

it('keeps the output of a job across a crash of its worker and of the node, and then expires it', () =>
  withRuns(async (s, runs, jobs) => {
    const queue = openQueue(jobs.app.tm, PARTS)
    const id = await jobs.add('job', {}, PARTS)
    const items: OutputItem[] = []
    const read = Array.fromAsync(queue.output(id), (item) => items.push(item))
    const kill = jobs.work(PARTS, (job) => new Promise(() => job.write('first')))
    await s.until('the chunk has arrived', () => items.length === 1)
    kill()
    await runs.restart()
    const stop = jobs.work(PARTS, async (job) => job.write('second'))
    await s.cluster.run(read, 120_000)
    expect(items).toMatchObject([{ value: 'first' }, { type: 'retry' }, { value: 'second' }, { type: 'end', state: 'completed' }])
    stop()
    for (const ms of [0, 2 * DAY_MS, DAY_MS]) await jobs.skip(ms)
    await expect(s.cluster.run(queue.output(id).next())).rejects.toMatchObject({ code: 'RESULT_EXPIRED' })
    expect(runs.broker.jobOutput.journals.memoryBytes, JOB_OUTPUT_TOPIC).toBe(0)
  }))
