/**
 * An HTTP server that receives the deliveries of a webhook on the HTTP topic. It creates the webhook once it is listening, and records
 * every accepted delivery in the history.
 */
import { once } from 'node:events'
import http from 'node:http'
import { text } from 'node:stream/consumers'
import { TidemarkError } from '../../client/index.ts'
import { sleep, type TidemarkLife } from './client-process.ts'
import { BACKOFF_MS } from './http-requests.ts'
import { HTTP_TOPIC, WEBHOOK } from './topics.ts'

/**
 * The receiver responds with 503 to the first attempt of every nth record, so that later records with the same key must wait for the retry.
 */
const REJECT_EVERY = 50
/**
 * The webhook's settings. `timeout` is short because it determines the lease, and so how long delivery stalls after a failover. `attempts`
 * is high so that no record exhausts its retries.
 */
const SUBSCRIPTION = { topic: HTTP_TOPIC, start: 'earliest', timeout: '1s', backoff: '100ms', attempts: 1000 } as const

export async function receiveWebhooks({ tm, history, stop, settings }: TidemarkLife): Promise<void> {
  const url = new URL(`http://${settings.webhookAddress}/`)
  const receive = async (request: http.IncomingMessage, response: http.ServerResponse): Promise<void> => {
    const value = await text(request).catch(() => undefined)
    if (value === undefined) return
    const header = (name: string): string => String(request.headers[`tidemark-${name}`])
    const offset = Number(header('offset'))
    const isRejected = header('attempt') === '1' && offset % REJECT_EVERY === REJECT_EVERY - 1
    if (!isRejected) history.write({ op: 'webhook', at: [Number(header('partition')), offset], key: header('key'), value })
    response.writeHead(isRejected ? 503 : 204).end()
  }
  const server = http.createServer((request, response) => void receive(request, response))
  await once(server.listen(Number(url.port), url.hostname), 'listening')
  for (let isSubscribed = false; !isSubscribed;) {
    try {
      await tm.admin.push.create(WEBHOOK, { ...SUBSCRIPTION, url: url.href, signal: stop })
      isSubscribed = true
    } catch (error) {
      if (!TidemarkError.from(error).retriable) throw error
      await sleep(BACKOFF_MS, stop)
    }
  }
  if (!stop.aborted) await once(stop, 'abort')
  server.close().closeAllConnections()
}
