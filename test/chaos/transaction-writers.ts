/** Executes transfers with `Tidemark.transaction` and with `POST /transactions`. */
import { TidemarkError } from '../../client/index.ts'
import { between } from '../support/random.ts'
import { endingOf, type Life, sleep, type TidemarkLife } from './client-process.ts'
import { endingOfResponse, HttpRequests, NO_RESPONSE } from './http-requests.ts'
import { ACCOUNTS_TOPIC, TRANSACTION_PARTITIONS } from './topics.ts'
import { ABORTED, runTransfers } from './transfers.ts'

const CONCURRENCY = 3
const APPLICATION_ERROR = new Error('the application fails on purpose')

/** The share of HTTP requests whose client disconnects early, and the latest time at which it does. */
const DISCONNECT_SHARE = 0.1
const DISCONNECT_MAX_MS = 30

export function transferWithLibrary(life: TidemarkLife): Promise<void> {
  return runTransfers(life, CONCURRENCY, async ({ records, plan, holdMs }) => {
    const cancellation = new AbortController()
    // With a buffer of one byte, records reach the log while the function is running. Otherwise an abort would leave nothing to hide.
    const options = { signal: cancellation.signal, deliveryTimeout: '15s', ...(holdMs > 0 && { bufferBytes: 1 }) } as const
    try {
      await life.tm.transaction(async (tx) => {
        for (const record of records) await tx.send(ACCOUNTS_TOPIC, record)
        if (holdMs > 0) await sleep(holdMs)
        if (plan === 'throw') throw APPLICATION_ERROR
        if (plan === 'abort') cancellation.abort()
      }, options)
      return undefined
    } catch (caught) {
      if (caught === APPLICATION_ERROR) return ABORTED
      const error = TidemarkError.from(caught)
      if (error.code === 'CANCELLED' && cancellation.signal.aborted && error.outcome === 'failed') return ABORTED
      return { type: endingOf(error), error: error.code, why: error.message }
    }
  })
}

/** The HTTP API has no abort request, so a transfer that must fail ends with a record for a partition that does not exist. */
export function transferOverHttp(life: Life): Promise<void> {
  const requests = new HttpRequests(life)
  const { chance } = requests
  return runTransfers(life, CONCURRENCY, async ({ records, plan }) => {
    const invalid = plan === 'commit' ? [] : [{ partition: TRANSACTION_PARTITIONS, value: 'invalid' }]
    const body = JSON.stringify({ records: [...records, ...invalid].map((record) => ({ topic: ACCOUNTS_TOPIC, ...record })) })
    const disconnect = chance() < DISCONNECT_SHARE && { timeoutMs: between(chance, 1, DISCONNECT_MAX_MS) }
    const result = await requests.json<unknown, { readonly index?: number }>('/transactions', { body, ...disconnect })
    if (result.type === 'ok') return undefined
    if (result.type === 'no-response') return { type: 'info', error: NO_RESPONSE, why: 'the connection was closed' }
    const ending = endingOfResponse(result.body)
    return ending.type === 'fail' && result.body.index === records.length ? ABORTED : { ...ending, why: result.body.message }
  })
}
