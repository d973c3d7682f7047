/** Queue workers that receive and acknowledge many jobs concurrently. */
import { type ReceivedJob, TidemarkError } from '../../client/index.ts'
import { endingOf, sleep, type TidemarkLife } from './client-process.ts'
import { CREW, TOPIC } from './topics.ts'

const LEASE = '5s'
const ATTEMPTS = 1_000_000
const JOBS_AT_ONCE = 100
/** Every nth job is retried on its first attempt. */
const AGAIN_EVERY = 20

export async function work({ tm, history, stop, nextId }: TidemarkLife): Promise<void> {
  const open = new Set<Promise<void>>()
  const settle = async (id: number, job: ReceivedJob<Buffer, Buffer>, isRetried: boolean): Promise<void> => {
    try {
      if (isRetried) await job.retry({ after: '200ms' })
      else {
        await job.ack()
        history.write({ op: 'job', type: 'ok', id })
      }
    } catch (caught) {
      const error = TidemarkError.from(caught)
      history.write({ op: 'job', type: endingOf(error), id, error: error.code })
    }
  }
  const jobs = tm.queue(TOPIC, { group: CREW }).receive({ max: JOBS_AT_ONCE, lease: LEASE, attempts: ATTEMPTS, signal: stop })
  for await (const job of jobs) {
    const id = nextId()
    const isRetried = job.attempt === 1 && id % AGAIN_EVERY === 0
    history.write({ op: 'job', type: 'invoke', id, at: [job.partition, Number(job.offset)], attempt: job.attempt, isRetried })
    const settled: Promise<void> = settle(id, job, isRetried).finally(() => open.delete(settled))
    open.add(settled)
    if (open.size >= JOBS_AT_ONCE) await Promise.race(open)
    // Simulates the work.
    await sleep(1)
  }
}
