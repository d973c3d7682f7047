/** An HTTP server on a free port that accepts and records webhook requests. */
import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'

export interface WebhookRequest {
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

export interface WebhookReceiver extends Disposable {
  readonly url: string
  readonly requests: readonly WebhookRequest[]
}

export async function startReceiver(): Promise<WebhookReceiver> {
  const requests: WebhookRequest[] = []
  const server = createServer((request, response) => {
    text(request).then(
      (body) => {
        requests.push({ path: request.url ?? '', headers: request.headers, body })
        response.writeHead(204).end()
      },
      // The sending node has stopped, and the request will be sent again.
      () => response.destroy(),
    )
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    requests,
    [Symbol.dispose]() {
      server.close()
      server.closeAllConnections()
    },
  }
}

export function isSignedWith(secret: string, { headers, body }: WebhookRequest): boolean {
  const key = Buffer.from(secret.replace('whsec_', ''), 'base64')
  const signature = createHmac('sha256', key).update([headers['webhook-id'], headers['webhook-timestamp'], body].join('.')).digest('base64')
  return String(headers['webhook-signature']).split(' ').includes(`v1,${signature}`)
}
