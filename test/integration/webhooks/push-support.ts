/** Receivers of webhooks on this machine, and subscriptions that send to them. */
import { createServer, type IncomingHttpHeaders, type Server, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, expect } from 'vitest'
import { type Answer, call } from '../http/http-support.ts'
import type { Deployment } from '../topologies.ts'

export interface Received {
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

type Reply = (request: Received, response: ServerResponse) => void

/** Answers each request by `reply`, at first with 200. */
export class Receiver {
  readonly received: Received[] = []
  readonly #server: Server
  readonly #waiting = new Set<() => void>()
  reply: Reply = (_, response) => void response.end('ok')
  /** Requests that have no answer yet, and how many there were at most. */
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
        for (const look of this.#waiting) look()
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

  /** Resolves when `isSo`, which is looked at after each request. */
  async until(isSo: () => boolean): Promise<void> {
    if (isSo()) return
    await new Promise<void>((resolve) => {
      const look = (): void => {
        if (!isSo()) return
        this.#waiting.delete(look)
        resolve()
      }
      this.#waiting.add(look)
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
afterEach(() => {
  for (const receiver of receivers.splice(0)) receiver.close()
})

/** Node settings that allow webhooks to a `Receiver`. */
export const ALLOW_RECEIVERS = { pushAllow: ['127.0.0.1'] }

/** A subscription and its topic. */
export interface Webhook {
  readonly cluster: Deployment
  readonly topic: string
  /** The name of the subscription and of its group. */
  readonly name: string
}

/** Creates the topic, with two partitions. On three nodes they have different leaders. */
export async function webhookOn(cluster: Deployment, topic = 'orders', name = 'billing'): Promise<Webhook> {
  await cluster.createTopic(topic, { partitions: 2 })
  return { cluster, topic, name }
}

/** Resolves with the secret. */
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
  const { body } = (await call(cluster, 'Push/ListSubscriptions', { name })) as Answer & { body: { subscriptions: Described[] } }
  return body.subscriptions[0] as Described
}

/** The progress of a subscription over all nodes. Each node reports on the partitions that it leads. */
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
