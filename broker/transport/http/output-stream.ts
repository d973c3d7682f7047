/** Streams the output of a job or a run as server-sent events. The data of an event is an item of the library's `output`. */
import { once } from 'node:events'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { JournalPage, ReadJournalsResponse } from '../../../protocol/gen/tidemark/v1/journals.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import type { OutputEvent, OutputEvents } from '../../../protocol/journals/output.ts'
import { cancelled } from '../../../protocol/retry.ts'
import type { Sent } from '../../records/method.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Router } from '../../records/router.ts'
import { errorEvent, KEEP_ALIVE_MS, writeHead } from './event-stream.ts'
import type { Exchange } from './exchange.ts'
import { interruptionOf } from './long-request.ts'
import { described, text } from './route.ts'

export const FROM = described(text, 'The id of the last event that you have received. Default: the beginning.')

export const OUTPUT_STREAM = {
  headers: { 'Last-Event-ID': described(text, 'Replaces from.') },
  response: { 'text/event-stream': described(text, 'Events whose data is JSON with the type chunk, retry or end.') },
}

/** The id of the last event. An `EventSource` reconnects after it, until it gets the status 204. */
const END = 'end'

export const LONG_WAIT_MS = 20_000

type Poll = () => Promise<Sent<ReadJournalsResponse>>

export interface Output<Outcome> {
  /** Rejects if the job or run is unknown. */
  readonly check: () => Promise<unknown>
  readonly follow: (from: string | undefined) => OutputEvents<Outcome>
  /** The JSON of the last event. */
  readonly endOf: (outcome: Outcome) => string
}

export async function streamOutput<Outcome>(
  { request, response, timers }: Exchange,
  from: string | undefined,
  signal: AbortSignal,
  { check, follow, endOf }: Output<Outcome>,
): Promise<void> {
  const last = request.headers['last-event-id']?.toString() ?? from
  if (last === END) return void response.writeHead(204).end()
  await check()
  writeHead(response)
  response.flushHeaders()
  const keepAlive = timers.every(KEEP_ALIVE_MS, () => response.write(': alive\n\n'))
  try {
    for await (const events of follow(last))
      for (const event of events) {
        signal.throwIfAborted()
        const [id, data] = event.type === 'end' ? [END, endOf(event.outcome)] : [event.id, dataOf(event)]
        if (!response.write(`id: ${id}\ndata: ${data}\n\n`)) await once(response, 'drain', { signal })
      }
  } catch (caught) {
    const error = signal.aborted ? interruptionOf(signal) : TidemarkError.from(caught)
    if (error !== undefined && error.code !== 'SHUTTING_DOWN') response.write(errorEvent(error))
  }
  keepAlive.cancel()
  response.end()
}

/** Repeats a long poll for one journal until it returns a page. */
export async function nextPage(router: Router, caller: RequestContext, poll: Poll): Promise<JournalPage> {
  while (!caller.signal.aborted) {
    const page = await pageOf(router, caller, poll)
    if (page !== undefined) return page
  }
  throw cancelled(caller.signal)
}

/** A page can have an error of its own, as while its coordinator is loading. The time for retries counts from the first one. */
export async function pageOf(router: Router, caller: RequestContext, poll: Poll): Promise<JournalPage | undefined> {
  const attempt = async (): Promise<JournalPage | undefined> => {
    const [page] = (await poll()).pages
    if (page?.error !== undefined) throw fromErrorDetail(page.error)
    return page as JournalPage | undefined
  }
  try {
    return await attempt()
  } catch (error) {
    if (!TidemarkError.from(error).retriable) throw error
    return router.retry(caller, router.failoverMs, attempt)
  }
}

function dataOf(event: OutputEvent<never> & { readonly type: 'chunk' | 'retry' }): string {
  const fields = JSON.stringify({ type: event.type, step: event.step || undefined })
  return event.type === 'retry' ? fields : `${fields.slice(0, -1)},"value":${event.json}}`
}
