/** Long polls, event streams and uploads against a deployment. */
import { expect } from 'vitest'
import type { Deployment, User } from '../topologies.ts'

export interface Page {
  readonly records: readonly { readonly partition: number; readonly offset: number; readonly value: string }[]
  readonly next: string
}

export interface Job {
  readonly receipt: string
  readonly value: string
  readonly attempt: number
  readonly leaseMs: number
}

export interface Reply<Body> {
  readonly status: number
  readonly body: Body
}

type Fetcher = Pick<Deployment, 'fetch'>

export async function replyOf<Body = Record<string, unknown>>(response: Promise<Response>): Promise<Reply<Body>> {
  const received = await response
  return { status: received.status, body: (await received.json()) as Body }
}

export function getPage(cluster: Fetcher, path: string, headers: Record<string, string> = {}): Promise<Reply<Page>> {
  return replyOf(cluster.fetch(path, { headers }))
}

export function postJson<Body = Record<string, unknown>>(
  cluster: Fetcher,
  path: string,
  body: unknown,
  headers: Record<string, string> = {},
): Promise<Reply<Body>> {
  return replyOf(
    cluster.fetch(path, { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(body) }),
  )
}

export function receive(cluster: Fetcher, topic: string, body: object, user?: User): Promise<Reply<{ readonly jobs: readonly Job[] }>> {
  return postJson(cluster, `/queues/${topic}/receive`, { group: 'workers', ...body }, user?.headers)
}

export function valuesOf(items: readonly { readonly value: string }[]): string[] {
  return items.map(({ value }) => value).sort()
}

/** A stream of server-sent events that is read in the background. */
export class Events {
  readonly status: number
  /** Resolves when the node has ended the stream, or it was closed. */
  readonly ended: Promise<void>
  readonly #abort: AbortController
  #text = ''

  private constructor(response: Response, abort: AbortController) {
    this.status = response.status
    this.#abort = abort
    this.ended = this.#read(response).catch(() => {})
  }

  static async open(cluster: Fetcher, path: string, headers: Record<string, string> = {}): Promise<Events> {
    const abort = new AbortController()
    return new Events(await cluster.fetch(path, { headers: { accept: 'text/event-stream', ...headers }, signal: abort.signal }), abort)
  }

  get values(): string[] {
    return valuesOf(this.#data(/^id: .*\ndata: (.*)\n/gm) as Job[])
  }

  get errors(): unknown[] {
    return this.#data(/^event: error\ndata: (.*)\n/gm)
  }

  get lastId(): string {
    return [...this.#text.matchAll(/^id: (.*)\n/gm)].at(-1)?.[1] ?? ''
  }

  async until(values: readonly string[]): Promise<void> {
    await expect.poll(() => this.values, { interval: 10 }).toEqual(values)
  }

  close(): Promise<void> {
    this.#abort.abort()
    return this.ended
  }

  #data(pattern: RegExp): unknown[] {
    return [...this.#text.matchAll(pattern)].map(([, json]) => JSON.parse(json as string))
  }

  async #read({ body }: Response): Promise<void> {
    for await (const part of body?.pipeThrough(new TextDecoderStream()) ?? []) this.#text += part
  }
}

/** An NDJSON upload that stays open. */
export function openUpload(cluster: Fetcher, topic: string, headers: Record<string, string> = {}) {
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>()
  const writer = writable.getWriter()
  const init = { method: 'POST', headers: { 'content-type': 'application/x-ndjson', ...headers }, body: readable, duplex: 'half' }
  return {
    reply: replyOf(cluster.fetch(`/topics/${topic}/records`, init as Parameters<Fetcher['fetch']>[1])),
    send: (record: object): void => void writer.write(Buffer.from(`${JSON.stringify(record)}\n`)).catch(() => {}),
    end: (): void => void writer.close().catch(() => {}),
  }
}

export function metricIn(text: string, name: string): number {
  return Number(new RegExp(`^${name} (\\S+)$`, 'm').exec(text)?.[1])
}

/** Waits until `count` requests are parked at the leader of a partition. */
export async function untilParked(cluster: Deployment, topic: string, count = 1, partition = 0): Promise<void> {
  const url = cluster.url('/metrics', await cluster.leaderOf(topic, partition))
  const parked = async (): Promise<number> =>
    metricIn(await (await fetch(url, { headers: { ...cluster.user?.headers } })).text(), 'tidemark_fetch_parked')
  await expect.poll(parked, { interval: 10 }).toBeGreaterThanOrEqual(count)
}
