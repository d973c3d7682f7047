/** Starts, signals and executes workflow runs. Each call of a run's first step has another result, which the run then passes on. */
import { json, type Tidemark, workflow } from '../../../client/index.ts'
import { between } from '../../support/random.ts'
import { sleep } from '../client-process.ts'
import { SHIPPED_TOPIC } from './topics.ts'
import { repeat, type WorkloadContext } from './workload.ts'

const START_EVERY_MS = 1000

export function flowOf(tm: Tidemark) {
  return tm.workflow(workflow('chaos', { input: json<boolean>(), result: 'string', events: { go: json() } }))
}

/** The event comes with the start, so that no run waits for a writer that was killed. */
export function startRuns(context: WorkloadContext): Promise<void> {
  const { tm, history, process, chance } = context
  const flow = flowOf(tm)
  return repeat(context, START_EVERY_MS, async (number) => {
    const run = `${process}:${number}`
    await flow.signal(run, 'go', null, { start: { input: chance() < 0.5 } })
    history.write({ op: 'run', type: 'started', run, result: '' })
  })
}

export function executeRuns(context: WorkloadContext): Promise<void> {
  const { tm, history, stop, process, chance, nextId } = context
  const flow = flowOf(tm)
  const work = (): Promise<void> =>
    flow.work(
      async (hasChild, run) => {
        const result = await run.step('first', () => sleep(between(chance, 0, 200)).then(() => `${process}:${nextId()}`))
        await run.step('second', () => history.write({ op: 'run', type: 'replayed', run: run.id, result }))
        await Promise.all([run.sleep('pause', 500), run.waitFor('go', { timeout: 100 }), hasChild && run.call('child', flow, false)])
        await run.send('announce', SHIPPED_TOPIC, { key: run.id, value: result })
        return result
      },
      { concurrency: 16, lease: '3s', retry: { attempts: 1_000_000, backoff: '100ms', backoffMax: '1s' }, signal: stop, onError() {} },
    )
  return repeat(context, 500, work, 1)
}
