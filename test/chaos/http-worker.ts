/** HTTP queue workers. They acknowledge most jobs at once, some only after the lease has expired, and return some for a retry. */
import { type Life, sleep } from './client-process.ts'
import { monotonicMs } from './history.ts'
import { BACKOFF_MS, endingOfResponse, HttpRequests, NO_RESPONSE } from './http-requests.ts'
import { HTTP_TOPIC, HTTP_WORKERS } from './topics.ts'

const PATH = `/queues/${HTTP_TOPIC}`
const WORKERS_PER_PROCESS = 2
/** Body of a receive request. `wait` is short because the checker measures a lease from the start of the request, including the wait. */
const RECEIVE = JSON.stringify({ group: HTTP_WORKERS, max: 50, wait: '300ms', lease: '2s', attempts: 1_000_000 })
/** The share of first attempts that are retried, and the share that are acknowledged late. */
const RETRY_SHARE = 0.03
const LATE_SHARE = 0.03
const LATE_BY_MS = 300

interface Job {
  readonly receipt: string
  readonly partition: number
  readonly offset: number
  readonly attempt: number
  readonly leaseMs: number
}

/** A job with its id in the history. */
type HeldJob = Job & { readonly id: number }

interface SettleError {
  readonly late?: readonly string[]
  readonly failed?: readonly string[]
}

export async function workOverHttp(life: Life): Promise<void> {
  const requests = new HttpRequests(life)
  await Promise.all(Array.from({ length: WORKERS_PER_PROCESS }, () => work(life, requests)))
}

async function work(life: Life, requests: HttpRequests): Promise<void> {
  const { history, stop, nextId } = life
  while (!stop.aborted) {
    const requestedMs = monotonicMs()
    const result = await requests.json<{ readonly jobs: readonly Job[] }>(`${PATH}/receive`, { body: RECEIVE, signal: stop })
    const prompt: HeldJob[] = []
    for (const job of result.type === 'ok' ? result.body.jobs : []) {
      const { partition, offset, attempt, leaseMs, receipt } = job
      const held = { ...job, id: nextId() }
      const draw = attempt === 1 ? requests.chance() : 1
      const isRetried = draw < RETRY_SHARE
      history.write({
        op: 'job',
        type: 'invoke',
        id: held.id,
        at: [partition, offset],
        attempt,
        isRetried,
        lease: { requestedMs, leaseMs },
      })
      if (isRetried) void requests.json(`${PATH}/retry`, { body: JSON.stringify({ receipt, after: '200ms' }) })
      else if (draw < RETRY_SHARE + LATE_SHARE) void sleep(leaseMs + LATE_BY_MS).then(() => acknowledge(life, requests, [held]))
      else prompt.push(held)
    }
    if (prompt.length > 0) void acknowledge(life, requests, prompt)
    await sleep(BACKOFF_MS, stop)
  }
}

async function acknowledge({ history }: Life, requests: HttpRequests, jobs: readonly HeldJob[]): Promise<void> {
  const body = JSON.stringify({ receipts: jobs.map(({ receipt }) => receipt) })
  const result = await requests.json<unknown, SettleError>(`${PATH}/ack`, { body })
  for (const { id, receipt } of jobs) {
    if (result.type === 'ok') history.write({ op: 'job', type: 'ok', id })
    else if (result.type === 'no-response') history.write({ op: 'job', type: 'info', id, error: NO_RESPONSE })
    else {
      const { late, failed, code, outcome } = result.body
      // Late receipts were definitely rejected only with this error code. With any other code, `outcome` describes the receipts in
      // `failed`.
      const isRejected = code === 'INVALID_RECORD_STATE' && outcome !== 'indeterminate'
      if (late?.includes(receipt)) history.write({ op: 'job', type: isRejected ? 'fail' : 'info', id, error: code })
      else if (late === undefined || failed?.includes(receipt)) history.write({ op: 'job', id, ...endingOfResponse(result.body) })
      else history.write({ op: 'job', type: 'ok', id })
    }
  }
}
