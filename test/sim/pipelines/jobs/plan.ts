/** Generates the queues and the graph of jobs for a seed. */
import { between, type Chance, pick, streamOf } from '../../../support/random.ts'

export interface QueuePlan {
  readonly topic: string
  readonly partitions: number
  readonly ordering: 'none' | 'key'
  readonly windowMs: number
  readonly dropsOverdue: boolean
  /** The workers' `limits.concurrency`. */
  readonly concurrency: number | undefined
  /** The workers' `fair`, or the time between the starts of a key under `limits.ratePerKey`. */
  readonly turns?: 'fair' | number | undefined
  /** When its workers start. */
  readonly startMs: number
}

export interface JobPlan {
  readonly name: string
  readonly topic: string
  readonly key: string | undefined
  readonly dedupe: string | undefined
  readonly customId?: string | undefined
  readonly priority?: number
  readonly delayMs: number | undefined
  readonly expiresMs: number | undefined
  /** Selects each dependency by its age among the jobs that have an id by then: 0 is the newest. */
  readonly after: readonly number[]
  readonly ifDependencyFails: 'fail' | 'run'
  readonly handler: 'completes' | 'retries once' | 'rejects'
  /** Whether its first run throws `RateLimited`. */
  readonly isRateLimited: boolean
  readonly pauseScope?: 'queue' | 'key'
  readonly runMs: number
  readonly cancelAfterMs: number | undefined
  /** If set, the rejected job is retried under its id, and then completes. Each entry is the delay of one request. */
  readonly retryAfterMs?: readonly number[]
}

export interface TransactionPlan {
  readonly jobs: readonly JobPlan[]
  readonly openMs: number
  readonly isBuffered: boolean
  readonly end: 'commit' | 'abort' | 'crash'
}

export type JobStep =
  | { readonly kind: 'add'; readonly jobs: readonly JobPlan[] }
  | { readonly kind: 'transactions'; readonly transactions: readonly TransactionPlan[] }
  | { readonly kind: 'add partition'; readonly topic: string }
  | { readonly kind: 'kill worker' | 'fault' | 'repair' }

/** Adds each job when the previous one has finished. */
export interface Series {
  readonly kind: 'series'
  readonly jobs: readonly JobPlan[]
  /** These steps are applied `delayMs` after the call that adds the job with this index. */
  readonly interruption: { readonly index: number; readonly delayMs: number; readonly steps: readonly JobStep[] }
}

export interface JobsPlan {
  /** The node setting `queues.unfinished`. */
  readonly unfinished: number
  /** The topic setting `backlog.max.records`. */
  readonly backlogMax: number | undefined
  /** `priorities` and `weights` serve all queues with one worker. */
  readonly workers: 'plain' | 'batches' | 'priorities' | 'weights'
  readonly queues: readonly QueuePlan[]
  readonly steps: readonly (JobStep | Series)[]
}

const STEP_COUNT = 70

export function jobsPlanOf(seed: number): JobsPlan {
  const chance = streamOf(seed, 'jobs')
  const limits = streamOf(seed, 'limits')
  const retries = streamOf(seed, 'retries')
  const tenants = seed % 10 === 7 ? streamOf(seed, 'tenants') : undefined
  const some = <Item>(max: number, itemAt: (at: number) => Item): Item[] =>
    Array.from({ length: 1 + Math.floor(chance() * max) }, (_, at) => itemAt(at))
  const queues = Array.from({ length: pick(chance, [1, 2, 2, 3]) }, (_, at) => ({
    ...queueOf(chance, `jobs${at}`),
    concurrency: pick(limits, [undefined, undefined, 2, 3]),
    ...(tenants && { turns: pick(tenants, [undefined, 'fair', 100, 400] as const) }),
  }))
  let jobCount = 0
  const job = (mayDelay: boolean): JobPlan => ({
    ...jobOf(chance, jobCount++, pick(chance, queues).topic, mayDelay),
    isRateLimited: limits() < 0.03,
    ...(seed % 4 === 0 && retries() < 0.2 && retryOf(retries)),
    ...(tenants && tenantOptionsOf(tenants, jobCount)),
  })
  const transaction = (): TransactionPlan => ({
    jobs: some(6, () => job(seed % 3 === 0)),
    openMs: pick(chance, [0, 0, 100, 1000]),
    isBuffered: chance() < 0.5,
    end: pick(chance, ['commit', 'commit', 'commit', 'commit', 'abort', 'crash'] as const),
  })
  const steps = Array.from({ length: STEP_COUNT }, (): JobStep => {
    const at = chance()
    if (at < 0.5) return { kind: 'add', jobs: some(4, () => job(true)) }
    if (at < 0.63) return { kind: 'transactions', transactions: some(3, transaction) }
    if (at < 0.65) return { kind: 'add partition', topic: pick(chance, queues).topic }
    return { kind: at < 0.7 ? 'kill worker' : at < 0.87 ? 'fault' : 'repair' }
  })
  const unfinished = pick(chance, [3, 6, 12, 1000])
  const workers = pick(chance, ['plain', 'plain', 'batches', 'priorities', 'weights'] as const)
  const { ordering, startMs, concurrency, turns } = queues[0] as QueuePlan
  const shared = (workers === 'priorities' || workers === 'weights') && { ordering, startMs, concurrency, turns }
  return {
    unfinished,
    workers,
    queues: queues.map((queue) => ({ ...queue, ...shared })),
    steps,
    backlogMax: pick(streamOf(seed, 'backlog'), [undefined, undefined, 5, 20]),
  }
}

/** Short jobs that arrive one at a time, mostly without options, so that they are delivered under advance leases. */
export function singleJobsPlanOf(seed: number): JobsPlan {
  const chance = streamOf(seed, 'single jobs')
  const queue: QueuePlan = { ...queueOf(chance, 'jobs0'), ordering: 'none', concurrency: undefined, startMs: 0 }
  let jobCount = 0
  const job = (key: string): JobPlan => ({
    ...jobOf(chance, jobCount++, queue.topic, false),
    ...(chance() < 0.85 && { dedupe: undefined, expiresMs: undefined, after: [] }),
    key,
    isRateLimited: false,
    cancelAfterMs: chance() < 0.08 ? between(chance, 0, 10) : undefined,
    runMs: chance() < 0.1 ? 150 : between(chance, 0, 10),
  })
  const series = (key: string): Series => {
    const kinds = pick(chance, [['fault'], ['fault'], ['fault', 'fault'], ['fault', 'kill worker']] as const)
    return {
      kind: 'series',
      jobs: Array.from({ length: 10 }, () => job(key)),
      interruption: { index: pick(chance, [5, 6, 7, 8]), delayMs: between(chance, 0, 20), steps: kinds.map((kind) => ({ kind })) },
    }
  }
  const steps = Array.from({ length: 10 }, (_, at) => series(`k${at}`))
  return { unfinished: 1000, backlogMax: undefined, workers: 'plain', queues: [queue], steps }
}

/** Jobs that are added at about the same time draw their custom ids from the same few. */
function tenantOptionsOf(chance: Chance, number: number): Partial<JobPlan> {
  return {
    priority: pick(chance, [0, 0, 1, 2, 255]),
    pauseScope: pick(chance, ['queue', 'key', 'key'] as const),
    ...(chance() < 0.5 && { dedupe: undefined, customId: `order ${Math.floor(number / 8 + between(chance, 0, 2))}` }),
  }
}

function retryOf(chance: Chance): Pick<JobPlan, 'handler' | 'retryAfterMs'> {
  const delayMs = pick(chance, [0, 300, 2000, 5000])
  return { handler: 'rejects', retryAfterMs: [delayMs, delayMs, delayMs + pick(chance, [0, 10, 200])] }
}

function queueOf(chance: Chance, topic: string): Omit<QueuePlan, 'concurrency'> {
  return {
    topic,
    partitions: pick(chance, [1, 2]),
    ordering: pick(chance, ['none', 'key', 'key'] as const),
    windowMs: pick(chance, [2000, 300_000]),
    dropsOverdue: chance() < 0.5,
    startMs: pick(chance, [0, 0, 5000]),
  }
}

function jobOf(chance: Chance, number: number, topic: string, mayDelay: boolean): Omit<JobPlan, 'isRateLimited'> {
  const maybe = <Value>(share: number, value: Value): Value | undefined => (chance() < share ? value : undefined)
  const upTo = (max: number): number => Math.floor(between(chance, 0, max))
  const delayMs = maybe(mayDelay ? 0.25 : 0, 1 + upTo(3000))
  return {
    name: `job${number}`,
    topic,
    key: maybe(0.8, `k${upTo(4)}`),
    dedupe: maybe(0.35, `d${Math.floor(number / 15) + upTo(4)}`),
    delayMs,
    expiresMs: maybe(0.12, (delayMs ?? 0) + 20 + upTo(pick(chance, [500, 10_000]))),
    after: Array.from({ length: pick(chance, [0, 0, 0, 1, 1, 2, 5]) }, () => upTo(pick(chance, [2, 8, 40]))),
    ifDependencyFails: chance() < 0.4 ? 'run' : 'fail',
    handler: maybe(0.12, pick(chance, ['retries once', 'retries once', 'rejects'] as const)) ?? 'completes',
    runMs: upTo(pick(chance, [10, 100, 600])),
    cancelAfterMs: maybe(0.08, upTo(pick(chance, [10, 2000]))),
  }
}
