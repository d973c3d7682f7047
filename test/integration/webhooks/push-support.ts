/** Local HTTP receivers, and helpers that create webhooks which send to them. */
import { createServer, type IncomingHttpHeaders, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect } from 'vitest'
import { type JsonResponse, call } from '../http/http-support.ts'
import type { Deployment } from '../topologies.ts'
import { afterEachInEveryFile } from '../../support/shared-hooks.ts'

export interface Received {
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

type Reply = (request: Received, response: ServerResponse) => void

/** An HTTP server that records requests and responds with `reply`, by default with status 200. */
export class Receiver {
  readonly received: Received[] = []
  readonly #server: Server
  readonly #waiting = new Set<() => void>()
  reply: Reply = (_, response) => void response.end('ok')
  /** The number of requests in flight. `openMax` is its peak. */
  open = 0
  openMax = 0
  connectionCount = 0

  private constructor() {
    this.#server = createServer((request, response) => {
      const parts: Buffer[] = []
      this.openMax = Math.max(this.openMax, ++this.open)
      response.on('close', () => this.open--)
      request.on('data', (part: Buffer) => parts.push(part))
      request.on('end', () => {
        const received = { path: request.url ?? '', headers: request.headers, body: Buffer.concat(parts).toString() }
        this.received.push(received)
        this.reply(received, response)
        for (const check of this.#waiting) check()
      })
    })
    this.#server.on('connection', () => this.connectionCount++)
  }

  static async start(): Promise<Receiver> {
    const receiver = new Receiver()
    await new Promise<void>((resolve) => void receiver.#server.listen(0, '127.0.0.1', resolve))
    receivers.push(receiver)
    return receiver
  }

  get address(): string {
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  get url(): string {
    return `http://${this.address}/hooks`
  }

  get bodies(): string[] {
    return this.received.map(({ body }) => body)
  }

  /** Resolves when `condition` holds. It is checked after each request. */
  async until(condition: () => boolean): Promise<void> {
    if (condition()) return
    await new Promise<void>((resolve) => {
      const check = (): void => {
        if (!condition()) return
        this.#waiting.delete(check)
        resolve()
      }
      this.#waiting.add(check)
    })
  }

  count(count: number): Promise<void> {
    return this.until(() => this.received.length >= count)
  }

  close(): void {
    this.#server.close()
    this.#server.closeAllConnections()
  }
}

const receivers: Receiver[] = []
afterEachInEveryFile(() => {
  for (const receiver of receivers.splice(0)) receiver.close()
})

/** Node settings that allow webhooks to a `Receiver`. */
export const ALLOW_RECEIVERS = { pushAllow: ['127.0.0.1'] }

/** A webhook and its topic. */
export interface Webhook {
  readonly cluster: Deployment
  readonly topic: string
  /** The name of the webhook and of its group. */
  readonly name: string
}

/** Creates the topic, with two partitions. On three nodes they have different leaders. */
export async function webhookOn(cluster: Deployment, topic = 'orders', name = 'billing'): Promise<Webhook> {
  await cluster.createTopic(topic, { partitions: 2 })
  return { cluster, topic, name }
}

/** Creates the webhook and resolves with its signing secret. */
export async function subscribe(
  { cluster, topic, name }: Webhook,
  url: string,
  settings: object = {},
  options: object = {},
): Promise<string> {
  const subscription = { name, topic, url, backoffMs: 20, ...settings }
  const answer = await call(cluster, 'Push/CreateSubscription', { subscription, ...options })
  expect(answer, JSON.stringify(answer.body)).toMatchObject({ status: 200 })
  return (answer.body as { readonly secret: string }).secret
}

export interface Described {
  readonly paused: boolean
  readonly owner: string
  readonly subscription: object
  readonly nodes: readonly {
    readonly delivered: string
    readonly failed: string
    readonly passedOver: string
    readonly trouble: string
    readonly heldUntilMs: string
    readonly attempts: readonly { readonly problem: string; readonly status: number }[]
  }[]
}

export async function describeSubscription({ cluster, name }: Webhook): Promise<Described> {
  const { body } = (await call(cluster, 'Push/ListSubscriptions', { name })) as JsonResponse & { body: { subscriptions: Described[] } }
  return body.subscriptions[0] as Described
}

/** The progress of a webhook, summed over all nodes. Each node reports on the partitions that it leads. */
export async function progressOf(webhook: Webhook) {
  const { nodes } = await describeSubscription(webhook)
  const total = (field: 'delivered' | 'failed' | 'passedOver'): number => nodes.reduce((sum, node) => sum + Number(node[field]), 0)
  return {
    delivered: total('delivered'),
    failed: total('failed'),
    passedOver: total('passedOver'),
    heldUntilMs: Math.max(0, ...nodes.map(({ heldUntilMs }) => Number(heldUntilMs))),
    attempts: nodes.flatMap(({ attempts }) => attempts),
  }
}
