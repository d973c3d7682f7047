/** Sends fuzzed requests for every gRPC method to the port of a real node. */
import http2 from 'node:http2'
import { decodeRequest } from '../../../broker/transport/grpc/requests.ts'
import { decodeErrorDetail, ERROR_TRAILER } from '../../../protocol/grpc/error-wire.ts'
import { workflow } from '../../../client/index.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Chance } from '../../support/random.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { batchOf } from '../../log/support.ts'
import { ALL_CALLS, callOf, type Codec, codecOf, FieldCount, sample, samples } from '../calls.ts'
import type { Vocabulary } from '../messages.ts'
import { must, type Target } from '../target.ts'

/** The deadline of each call. Without one, the node would park fetches and heartbeats for the wait time in the fuzzed request. */
const DEADLINE_S = 5
/** A call that has no status after this time is reported as a bug, because the node has lost it. */
const CALL_TIMEOUT_MS = 20_000
const DEADLINE_EXCEEDED = '4'
/**
 * A timer counts ticks of this length, to detect a process that is starved of CPU time and so misses every deadline. A missed deadline is a
 * bug only if `TICKS_ENOUGH` ticks (four of the five seconds) ran during the call.
 */
const TICK_MS = 100
const TICKS_ENOUGH = 40
/** This method may run until its deadline: it waits for an added controller to catch up, and a fuzzed controller does not exist. */
const ALTER_QUORUM = '/tidemark.v1.Cluster/AlterQuorum'

/** Only every nth undecodable message is sent to the node. The others are rejected locally. */
const SENT_ANYWAY_EVERY = 16

type Request = { readonly maxWaitMs?: number }

/** Decodes a request as the node does, and returns it or the decoder's error. */
function requestOf(codec: Codec, message: Buffer): Request | TidemarkError {
  try {
    return decodeRequest(codec, message) as Request
  } catch (error) {
    if (TidemarkError.is(error)) return error
    throw error
  }
}

/** Whether a call may legitimately run until its deadline: it is a long poll, or waits for something that may never happen. */
function mayWait(path: string, request: Request): boolean {
  return (request.maxWaitMs ?? 0) > 0 || path === ALTER_QUORUM
}

/** The node would connect to the source of a mirror, so a request that may have a valid address is not sent. */
function hasMirrorAddress(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return false
  return ('brokers' in value && String(value.brokers).includes(':')) || Object.values(value).some(hasMirrorAddress)
}

class NodeUnderFire {
  readonly #fields = new FieldCount(ALL_CALLS, 'input')
  readonly #codes = new Map<string, number>()
  #node: TestTidemark | undefined
  #session: http2.ClientHttp2Session | undefined
  #topicId: Buffer = Buffer.alloc(16)
  #vocabulary: Vocabulary = { texts: [], bytes: [] }
  #undecodable = 0
  #timedOut = 0
  #ticks = 0
  #ticking: NodeJS.Timeout | undefined

  async open(): Promise<void> {
    const limits = { fetchMaxWaitMs: 20, requestBytesMax: 1024 * 1024, handshakeTimeoutMs: 60_000 }
    this.#node = await startTidemark({ config: { limits } })
    const tm = await this.#node.connect()
    await tm.admin.createTopic('orders', { partitions: 2 })
    const { topicId } = await tm.admin.describeTopic('orders')
    this.#topicId = Buffer.from(topicId, 'base64url')
    await tm.producer().send('orders', { value: 'x' })
    await tm.workflow(workflow('orders')).start(undefined, { id: 'g' })
    this.#session = http2.connect(`http://${this.#node.address}`)
    this.#session.on('error', () => {})
    this.#ticking = setInterval(() => this.#ticks++, TICK_MS)
  }

  async close(): Promise<void> {
    clearInterval(this.#ticking)
    this.#session?.destroy()
    await this.#node?.close()
  }

  seeds(seed: number): Buffer[] {
    this.#vocabulary = this.#words()
    return samples(ALL_CALLS, 'input', seed, 40, this.#vocabulary)
  }

  fresh(chance: Chance): Buffer {
    return sample(ALL_CALLS, 'input', chance, this.#vocabulary)
  }

  #words(): Vocabulary {
    return {
      texts: [
        'orders',
        'orders',
        'new',
        '',
        '__consumer_offsets',
        'g',
        'm',
        this.#topicId.toString('base64url'),
        'uniform',
        '.*',
        'retention.ms',
        '1000',
        this.#node?.clusterId ?? '',
        '127.0.0.1',
        'x'.repeat(300),
      ],
      bytes: [batchOf(['a', 'b']), this.#topicId, Buffer.alloc(0), Buffer.alloc(16, 1), Buffer.from('ff', 'hex')],
    }
  }

  figures(): Record<string, string | number> {
    const codes = [...this.#codes].sort(([, a], [, b]) => b - a)
    return {
      ...this.#fields.figures(),
      'ended by their deadline': this.#timedOut,
      answers: codes.map(([code, count]) => `${code} ${count}`).join(' '),
    }
  }

  async run(input: Buffer): Promise<void> {
    const { method, message } = callOf(input, ALL_CALLS)
    this.#fields.note(method, message)
    const codec = codecOf(method)
    const { path } = codec
    const request = requestOf(codec, message)
    const refusal = request instanceof TidemarkError ? request : undefined
    // Undecodable requests never reach a handler, so a sample is enough to check the node's response to them.
    if (refusal !== undefined && this.#undecodable++ % SENT_ANYWAY_EVERY !== 0) throw refusal
    if (refusal === undefined && hasMirrorAddress(request)) return
    const asked = this.#ticks
    const error = await this.#ask(path, message)
    if (error === 'late') {
      this.#timedOut++
      const isAwake = this.#ticks - asked >= TICKS_ENOUGH
      must(!isAwake || mayWait(path, request as Request), `${path} ends within ${DEADLINE_S} s when there is nothing to wait for`)
      return
    }
    must(refusal === undefined || error?.code === refusal.code, `the answer to what cannot be decoded is ${refusal?.code}`)
    const code = error?.code ?? 'OK'
    this.#codes.set(code, (this.#codes.get(code) ?? 0) + 1)
    if (error !== undefined) throw error
  }

  /** Makes a call. Returns its error, undefined on success, or `late` if its deadline expired. */
  #ask(path: string, message: Buffer): Promise<TidemarkError | 'late' | undefined> {
    const session = this.#session
    must(session !== undefined && !session.destroyed, 'the node keeps its connection')
    const stream = session.request({
      ':method': 'POST',
      ':path': path,
      'content-type': 'application/grpc',
      te: 'trailers',
      'grpc-timeout': `${DEADLINE_S}S`,
    })
    const head = Buffer.alloc(5)
    head.writeUInt32BE(message.length, 1)
    stream.end(Buffer.concat([head, message]))
    stream.resume()
    return new Promise((resolve, reject) => {
      const onHeaders = (headers: http2.IncomingHttpHeaders): void => {
        if (headers['grpc-status'] === undefined) return
        const detail = headers[ERROR_TRAILER]
        if (headers['grpc-status'] === '0') resolve(undefined)
        else if (headers['grpc-status'] === DEADLINE_EXCEEDED) resolve('late')
        else if (typeof detail === 'string') resolve(decodeErrorDetail(Buffer.from(detail, 'base64')))
        else reject(new Error(`${path} ends with the bare status ${JSON.stringify([headers['grpc-status'], headers['grpc-message']])}`))
      }
      stream.on('headers', onHeaders).on('response', onHeaders).on('trailers', onHeaders)
      stream.on('error', (error) => reject(new Error(`${path}: the stream failed: ${error.message}`)))
      stream.on('close', () => reject(new Error(`${path} ends without a status`)))
      stream.setTimeout(CALL_TIMEOUT_MS, () => {
        reject(new Error(`${path} has no answer within ${CALL_TIMEOUT_MS} ms`))
        stream.close()
      })
    })
  }
}

const node = new NodeUnderFire()

export const requestTargets: readonly Target[] = [
  {
    name: 'rpc-requests',
    what: 'requests for every gRPC method, sent to a real node; each must get a response or a typed error',
    isWhole: true,
    open: () => node.open(),
    close: () => node.close(),
    seeds: (seed) => node.seeds(seed),
    fresh: (chance) => node.fresh(chance),
    run: (input) => node.run(input),
    figures: () => node.figures(),
    concurrency: 200,
    weight: 0.04,
  },
]
