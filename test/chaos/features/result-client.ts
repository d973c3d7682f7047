/** Submits, processes and cancels jobs, and records the outcomes that the cluster reports. */
import { type JobStatus, Reject, TidemarkError } from '../../../client/index.ts'
import { between, pick } from '../../support/random.ts'
import { sleep } from '../client-process.ts'
import type { At, Happened } from '../history.ts'
import { JOBS_QUEUE, JOBS_TOPIC } from './topics.ts'
import { repeat, type WorkloadContext } from './workload.ts'

const SUBMIT_EVERY_MS = 500
const POLL_EVERY_MS = 1000
const HANDLER_MAX_MS = 200
const CANCEL_SHARE = 0.1
const REJECT_SHARE = 0.1
const RETRY_SHARE = 0.1
const UNFINISHED: readonly string[] = ['waiting', 'delayed', 'running']

export function submitJobs(context: WorkloadContext): Promise<void> {
  const { tm, history, stop, process, chance } = context
  const [producer, queue] = [tm.producer(), tm.queue(JOBS_TOPIC, JOBS_QUEUE)]
  return repeat(context, SUBMIT_EVERY_MS, async (id) => {
    const job = await producer.send(JOBS_TOPIC, { key: `k${id}`, value: `${process}:${id}` })
    const at: At = [job.partition, Number(job.offset)]
    history.write({ op: 'submitted', at })
    if (chance() < CANCEL_SHARE) {
      await sleep(between(chance, 0, HANDLER_MAX_MS))
      history.write({ op: 'cancel', type: 'invoke', target: at.join('@') })
      history.write({ op: 'cancel', type: 'ok', target: at.join('@'), isCancelled: await queue.cancel(job) })
    }
    try {
      history.write({ op: 'outcome', at, state: 'completed', result: await queue.result(job, { signal: stop }) })
    } catch (error) {
      const { code } = TidemarkError.from(error)
      if (code === 'JOB_CANCELLED') history.write({ op: 'outcome', at, state: 'cancelled', result: '' })
      else if (code === 'JOB_FAILED') history.write(outcomeOf(at, await queue.status(job, { signal: stop })))
      else throw error
    }
  })
}

/** Each call of the handler has a different result, so the history shows which attempt was stored. */
export function solveJobs(context: WorkloadContext): Promise<void> {
  const { tm, history, stop, process, chance, nextId } = context
  const retry = { attempts: 1_000_000, backoff: '100ms', backoffMax: '1s' } as const
  const work = (): Promise<void> =>
    tm.queue(JOBS_TOPIC, JOBS_QUEUE).work(
      async (job) => {
        const [at, result] = [[job.partition, Number(job.offset)] as const, `${process}:${nextId()}`]
        job.progress(result)
        await sleep(between(chance, 0, HANDLER_MAX_MS))
        if (chance() < RETRY_SHARE) throw new Error('the handler fails on purpose')
        const state = chance() < REJECT_SHARE ? 'failed' : 'completed'
        history.write({ op: 'handled', at, state, result })
        if (state === 'failed') throw new Reject(result)
        return result
      },
      { concurrency: 16, lease: '3s', retry, signal: stop },
    )
  return repeat(context, 500, work, 1)
}

/** Requests the status of random jobs. Half of them are so recent that their outcome may not have moved to the results topic yet. */
export function pollOutcomes(context: WorkloadContext): Promise<void> {
  const { tm, history, stop, chance } = context
  const queue = tm.queue(JOBS_TOPIC, JOBS_QUEUE)
  const poll = async (): Promise<void> => {
    const { partition, highWatermark } = pick(chance, await tm.admin.offsets(JOBS_TOPIC, { signal: stop }))
    const end = Number(highWatermark)
    if (end === 0) return
    const offset = end - 1 - Math.floor(chance() * (chance() < 0.5 ? Math.min(end, 5) : end))
    const status = await queue.status({ partition, offset }, { signal: stop })
    if (!UNFINISHED.includes(status.state)) history.write(outcomeOf([partition, offset], status))
  }
  return repeat(context, POLL_EVERY_MS, poll, 4)
}

export function outcomeOf(at: At, { state, result, reason }: JobStatus<string>): Happened {
  return { op: 'outcome', at, state, result: state === 'failed' ? reason : (result ?? '') }
}
