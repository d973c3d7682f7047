/** A queue with a backlog limit under five times more load than its workers can handle. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Tidemark, TidemarkError } from '../../client/index.ts'
import { type Case, ratioResult, withNode } from './harness.ts'

const LIMIT = 2000
const [WORKERS, JOB_MS] = [20, 20]
const CAPACITY_JOBS = 5000
const LOAD_MS = 15_000

export const overload: Case = {
  name: 'overload',
  run: () =>
    withNode(async (tm) => {
      const capacity = await capacityOf(tm)
      const { perSecond, waitMs, figures } = await overloaded(tm, 5 * capacity)
      return [
        ratioResult({
          name: 'overload: throughput at five times the capacity',
          ours: perSecond,
          baseline: capacity,
          unit: 'jobs/s',
          against: 'draining without load',
          budget: '≥ 0.90',
          atLeast: 0.9,
          figures,
        }),
        ratioResult({
          name: 'overload: longest time from send to start',
          ours: waitMs,
          baseline: (1000 * LIMIT) / capacity,
          unit: 'ms',
          against: 'limit ÷ drain rate',
          budget: '≤ 1.5 ×',
          atMost: 1.5,
        }),
      ]
    }),
}

/** Starts workers. `finish` stops them once they have started `count` jobs. */
function startWorkers(tm: Tidemark, topic: string) {
  const waitsMs = new Map<bigint, number>()
  const stop = new AbortController()
  const working = tm.queue(topic, { group: 'g', start: 'earliest' }).work(
    ({ offset, timestamp }) => {
      waitsMs.set(offset, Date.now() - timestamp)
      return sleep(JOB_MS)
    },
    { concurrency: WORKERS, signal: stop.signal },
  )
  const finish = async (count: number): Promise<void> => {
    while (waitsMs.size < count) await sleep(JOB_MS)
    stop.abort()
    await working
  }
  return { waitsMs, finish }
}

async function capacityOf(tm: Tidemark): Promise<number> {
  await tm.admin.createTopic('unlimited', { partitions: 1 })
  await tm.producer().send(
    'unlimited',
    Array.from({ length: CAPACITY_JOBS }, () => ({ value: 'job' })),
  )
  const { waitsMs, finish } = startWorkers(tm, 'unlimited')
  await finish(CAPACITY_JOBS)
  // The jobs have the same timestamp, so this excludes the time to create the queue.
  return (1000 * CAPACITY_JOBS) / (Math.max(...waitsMs.values()) - Math.min(...waitsMs.values()) + JOB_MS)
}

async function overloaded(tm: Tidemark, sentPerSecond: number) {
  await tm.admin.createTopic('limited', { partitions: 1, configs: { 'backlog.max.records': `${LIMIT}` } })
  const { waitsMs, finish } = startWorkers(tm, 'limited')
  const producer = tm.producer({ deliveryTimeout: '500ms' })
  const sends: Promise<TidemarkError | undefined>[] = []
  for (const beganMs = performance.now(); performance.now() - beganMs < LOAD_MS; await sleep(5))
    while (sends.length < ((performance.now() - beganMs) * sentPerSecond) / 1000)
      sends.push(producer.send('limited', { value: 'job' }).then(() => undefined, TidemarkError.from))
  const perSecond = (1000 * waitsMs.size) / LOAD_MS
  const errors = (await Promise.all(sends)).filter((error) => error !== undefined)
  const acceptedCount = sends.length - errors.length
  await finish(acceptedCount)
  const unexpected = errors.find(({ code, outcome }) => code !== 'BACKLOG_FULL' || outcome !== 'failed')
  if (unexpected !== undefined) throw unexpected
  return { perSecond, waitMs: Math.max(...waitsMs.values()), figures: { 'accepted jobs': acceptedCount, 'refused jobs': errors.length } }
}
