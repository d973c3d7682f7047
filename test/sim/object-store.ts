/**
 * The object store that all simulated nodes share.
 *
 * Fault model: a request takes effect atomically when it arrives, even if its sender has since aborted it, crashed or been paused. It may
 * fail before or after taking effect, hang until it times out, or take effect some time after the timeout. A listing is not a snapshot,
 * because it is returned in pages.
 */
import type { ByteRange, ObjectInfo, ObjectStore } from '../../broker/archive/store/object-store.ts'
import { checkFolder, checkKey, checkRange, checkSize, copyThroughMemory, truncatedObject } from '../../broker/archive/store/store-rules.ts'
import { totalBytes } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { Clock, Timers } from '../../runtime/runtime.ts'
import { between, type Chance } from '../support/random.ts'
import type { SimProcess } from './process.ts'

const LATENCY_MAX_MS = 20
const TIMEOUT_MS = 1500
const LATE_MAX_MS = 4000
const LIST_PAGE_KEYS = 8

export interface StoreRequest {
  readonly host: string
  readonly method: 'put' | 'get' | 'list' | 'delete'
  readonly key: string
}

/**
 * - `rejected`: fails without effect.
 * - `response lost`: takes effect, and then fails.
 * - `hangs`: times out without effect.
 * - `late`: times out, and takes effect afterwards.
 */
export type StoreFault = 'rejected' | 'response lost' | 'hangs' | 'late'

/** Requests that take effect only when they are released. */
export interface HeldRequests {
  readonly requests: readonly StoreRequest[]
  release(): void
}

interface Hold extends HeldRequests {
  readonly requests: StoreRequest[]
  readonly arrivals: (() => void)[]
  readonly matches: (request: StoreRequest) => boolean
  readonly timesOut: boolean
}

type Sender = Pick<SimProcess, 'host' | 'run'>

export class SimBucket {
  readonly objects: Map<string, { readonly content: Buffer; readonly modifiedMs: number }> = new Map()
  /** Selects the fault of each request. */
  faultOf: (request: StoreRequest) => StoreFault | undefined = () => undefined
  /** Called after a request has taken effect. */
  onRequest: (request: StoreRequest) => void = () => {}
  /** The time by which all late requests have taken effect. */
  settledAtMs = 0
  /** The number of `put` and `delete` requests so far. */
  writeCount = 0
  readonly #time: Clock & Pick<Timers, 'after'>
  readonly #chance: Chance
  readonly #holds = new Set<Hold>()

  constructor(time: Clock & Pick<Timers, 'after'>, chance: Chance) {
    this.#time = time
    this.#chance = chance
  }

  /** Returns a client for one process. */
  open(url: string, sender: Sender): ObjectStore {
    return new SimStore(url, this, sender)
  }

  keysIn(folder: string): string[] {
    return [...this.objects.keys().filter((key) => key.startsWith(folder))].sort()
  }

  store(key: string, content: Buffer): void {
    this.objects.set(key, { content, modifiedMs: this.#time.now() })
  }

  /** Holds back the matching requests. Their senders wait, or get an error if `timesOut` is true. */
  hold(matches: (request: StoreRequest) => boolean, timesOut = false): HeldRequests {
    const release = (): void => {
      this.#holds.delete(hold)
      for (const arrive of hold.arrivals.splice(0)) this.#time.after(0, arrive)
    }
    const hold: Hold = { requests: [], arrivals: [], matches, timesOut, release }
    this.#holds.add(hold)
    return hold
  }

  /** Ends all faults and holds. */
  heal(): void {
    this.faultOf = () => undefined
    for (const hold of this.#holds) hold.release()
  }

  /** Runs `effect` when the request arrives, and delivers its result to the sender. */
  request<Result>(sender: Sender, method: StoreRequest['method'], key: string, effect: () => Result): Promise<Result> {
    const request = { host: sender.host, method, key }
    if (method === 'put' || method === 'delete') this.writeCount++
    const fault = this.faultOf(request)
    const hold = this.#holds.values().find(({ matches }) => matches(request))
    const latencyMs = (): number => between(this.#chance, 0, LATENCY_MAX_MS / 2)
    return new Promise((resolve, reject) => {
      const fail = (afterMs: number): void => {
        const error = new TidemarkError('ARCHIVE_UNAVAILABLE', `simulated failure of ${method} ${key}`)
        this.#time.after(afterMs, () => sender.run(() => reject(error)))
      }
      const arrive = (): void => {
        const result = effect()
        this.onRequest(request)
        if (fault === 'response lost') fail(latencyMs())
        else this.#time.after(latencyMs(), () => sender.run(() => resolve(result)))
      }
      if (fault === 'hangs' || fault === 'late' || hold?.timesOut === true) fail(TIMEOUT_MS)
      if (hold !== undefined) {
        hold.requests.push(request)
        hold.arrivals.push(arrive)
      } else if (fault === 'rejected') fail(latencyMs())
      else if (fault !== 'hangs') {
        const delayMs = fault === 'late' ? TIMEOUT_MS + between(this.#chance, 1, LATE_MAX_MS) : latencyMs()
        if (fault === 'late') this.settledAtMs = Math.max(this.settledAtMs, this.#time.monotonic() + delayMs)
        this.#time.after(delayMs, arrive)
      }
    })
  }
}

class SimStore implements ObjectStore {
  readonly url: string
  readonly #bucket: SimBucket
  readonly #sender: Sender
  readonly #closed = new AbortController()

  constructor(url: string, bucket: SimBucket, sender: Sender) {
    this.url = url
    this.#bucket = bucket
    this.#sender = sender
  }

  async put(key: string, parts: readonly Buffer[], signal: AbortSignal): Promise<void> {
    checkKey(key)
    checkSize(`${this.url}/${key}`, totalBytes(parts))
    const content = Buffer.concat(parts)
    await this.#request('put', key, signal, () => this.#bucket.store(key, content))
  }

  async get(key: string, range: ByteRange | undefined, signal: AbortSignal): Promise<Buffer | undefined> {
    checkKey(key)
    if (range !== undefined) checkRange(range)
    const content = await this.#request('get', key, signal, () => this.#bucket.objects.get(key)?.content)
    if (content === undefined) return undefined
    const { start, length } = range ?? { start: 0, length: content.length }
    if (start + length > content.length) throw truncatedObject(`${this.url}/${key}`, { start, length }, content.length)
    return Buffer.from(content.subarray(start, start + length))
  }

  async *list(folder: string, signal: AbortSignal): AsyncIterable<ObjectInfo> {
    checkFolder(folder)
    const bucket = this.#bucket
    const pageAfter = (last: string): ObjectInfo[] =>
      bucket
        .keysIn(folder)
        .filter((key) => key > last)
        .slice(0, LIST_PAGE_KEYS)
        .map((key) => {
          const { content, modifiedMs } = bucket.objects.get(key) as { content: Buffer; modifiedMs: number }
          return { key, sizeBytes: content.length, modifiedMs }
        })
    for (let last: string | undefined = ''; last !== undefined;) {
      const page: ObjectInfo[] = await this.#request('list', folder, signal, pageAfter.bind(undefined, last))
      yield* page
      last = page[LIST_PAGE_KEYS - 1]?.key
    }
  }

  async listFolders(folder: string, signal: AbortSignal): Promise<string[]> {
    checkFolder(folder)
    const keys = await this.#request('list', folder, signal, () => this.#bucket.keysIn(folder))
    return [...new Set(keys.flatMap((key) => key.slice(folder.length).split('/').slice(0, -1).slice(0, 1)))].sort()
  }

  async delete(key: string, signal: AbortSignal): Promise<void> {
    checkKey(key)
    await this.#request('delete', key, signal, () => this.#bucket.objects.delete(key))
  }

  async copy(source: ObjectStore, sourceKey: string, key: string, signal: AbortSignal): Promise<boolean> {
    checkKey(key)
    return copyThroughMemory(source, sourceKey, this, key, signal)
  }

  close(): void {
    this.#closed.abort(new TidemarkError('ARCHIVE_UNAVAILABLE', `${this.url} is closed`))
  }

  async #request<Result>(method: StoreRequest['method'], key: string, signal: AbortSignal, effect: () => Result): Promise<Result> {
    const throwIfAborted = (): void => {
      signal.throwIfAborted()
      this.#closed.signal.throwIfAborted()
    }
    throwIfAborted()
    const response = this.#bucket.request(this.#sender, method, key, effect)
    return untilAborted(untilAborted(response, this.#closed.signal), signal).finally(throwIfAborted)
  }
}
