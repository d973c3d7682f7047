/** Histories of the HTTP clients and the webhook: valid ones, and ones with one injected anomaly each. */
import type { AnomalyKind } from './anomalies.ts'
import type { At, Seen, UploadedSpan } from './history.ts'
import { Writing } from './writing.ts'

const WRITER = 'http-writer-1.1'
const READER = 'http-reader-1.1'
const RECEIVER = 'http-receiver-1.1'
const FIRST = 'http-worker-1.1'
const SECOND = 'http-worker-2.1'
const LEASE_MS = 2000

const A: Seen = [0, 'a']
const B: Seen = [1, 'b']

/**
 * The outcome of a written record. A number is its acknowledged offset. `ok` is an acknowledged line of an upload, which has no offset.
 * `fail` is a definite failure, and `info` an unknown outcome.
 */
type Result = number | 'ok' | 'fail' | 'info'

class HttpHistory extends Writing {
  #id = 0

  constructor() {
    super()
    this.say(WRITER, { op: 'start', role: 'producer', idempotent: true })
  }

  /** Adds one write request to the history. `results` maps each record value to its outcome. */
  write(results: Readonly<Record<string, Result>>, ifMatch?: At): this {
    const request = ++this.#id
    const records = Object.entries(results).map(([value, result]) => ({ id: ++this.#id, value, result }))
    for (const { id, value } of records) this.say(WRITER, { op: 'send', type: 'invoke', id, value, request, ...(ifMatch && { ifMatch }) })
    for (const { id, result } of records) {
      if (typeof result === 'number') this.say(WRITER, { op: 'send', type: 'ok', id, at: [0, result] })
      else if (result === 'ok') this.say(WRITER, { op: 'send', type: 'ok', id })
      else this.say(WRITER, { op: 'send', type: result, id, error: 'UNAVAILABLE' })
    }
    return this
  }

  upload(results: Readonly<Record<string, Result>>, span: Omit<UploadedSpan, 'partition'>): this {
    const request = this.#id + 1
    return this.write(results).say(WRITER, { op: 'uploaded', request, spans: [{ partition: 0, ...span }] })
  }

  start(process: string, role: 'reader' | 'worker' | 'receiver'): this {
    return this.say(process, { op: 'start', role })
  }

  /** Adds an entry in which a worker receives the job at offset 0. By default, the worker's request has the time of the previous entry. */
  leased(process: string, attempt: number, { isRetried = false, requestedMs = this.entries.at(-1)?.t ?? 0 } = {}): this {
    return this.say(process, {
      op: 'job',
      type: 'invoke',
      id: 1,
      at: [0, 0],
      attempt,
      isRetried,
      lease: { requestedMs, leaseMs: LEASE_MS },
    })
  }

  ackFailed(process: string, type: 'fail' | 'info'): this {
    return this.say(process, { op: 'job', type, id: 1, error: 'INVALID_RECORD_STATE' })
  }

  delivered(key: string, [offset, value]: Seen, partition = 0): this {
    return this.say(RECEIVER, { op: 'webhook', at: [partition, offset], key, value })
  }

  errorResponse(status: number, error: string, retriable: boolean): this {
    return this.say(WRITER, { op: 'http-error', path: '/', status, error, message: error, retriable })
  }

  log(records: readonly Seen[], partition = 0): this {
    return this.say('http-final.1', { op: 'final', partition, records })
  }

  /** Adds a record that is acknowledged in partition 1, which represents a newly added partition. */
  grown(value: string, offset = 0): this {
    return this.sent(WRITER, value, [1, offset])
  }
}

const empty = (): HttpHistory => new HttpHistory()
const twoWritten = (): HttpHistory => empty().write({ a: 0, b: 1 })
const withReader = (): HttpHistory => twoWritten().start(READER, 'reader')
const withReceiver = (): HttpHistory => twoWritten().start(RECEIVER, 'receiver')
const withWorkers = (): HttpHistory => empty().write({ a: 0 }).start(FIRST, 'worker').start(SECOND, 'worker')

/** Histories that the API's guarantees allow, by description. */
export const VALID_HTTP: Readonly<Record<string, () => Writing>> = {
  'indeterminate records, written or not': () => empty().write({ a: 'info', x: 'info', y: 'fail', b: 1 }).log([A, B]),
  'an upload that fails midway': () =>
    empty().upload({ a: 'ok', b: 'info', x: 'fail' }, { records: 1, firstOffset: 0, lastOffset: 0 }).log([A, B]),
  'concurrent requests that overtake each other': () =>
    empty()
      .say(WRITER, { op: 'send', type: 'invoke', id: 100, value: 'b', request: 99 })
      .write({ a: 0 })
      .say(WRITER, { op: 'send', type: 'ok', id: 100, at: [0, 1] })
      .log([A, B]),
  'conditional writes that are written entirely or not at all': () =>
    empty().write({ a: 'info', b: 'info' }, [0, 0]).write({ x: 'info', y: 'info' }, [0, 0]).log([A, B]),
  'the same offsets in another topic': () => twoWritten().log([A, B]).sent('p.1', 'x', [0, 0]).final([0, 'x']),
  'redelivery after the lease has expired': () =>
    withWorkers().leased(FIRST, 1).wait(LEASE_MS).leased(SECOND, 2).ackFailed(FIRST, 'fail').did(SECOND).log([A]),
  'redelivery after a retry': () => withWorkers().leased(FIRST, 1, { isRetried: true }).leased(SECOND, 2).did(SECOND).log([A]),
  'an indeterminate acknowledgement that finished its job': () => withWorkers().leased(FIRST, 1).ackFailed(FIRST, 'info').log([A]),
  'a response that arrives after a later attempt has finished the job': () =>
    withWorkers().wait(LEASE_MS).leased(SECOND, 2).did(SECOND).leased(FIRST, 1, { requestedMs: 0 }).log([A]),
  'repeated webhook deliveries': () => withReceiver().delivered('k', A).delivered('k', B).delivered('k', A).log([A, B]),
  'webhook deliveries that overtake another key or partition': () =>
    withReceiver()
      .grown('c')
      .delivered('k', B)
      .delivered('l', A)
      .delivered('k', [0, 'c'], 1)
      .log([A, B])
      .log([[0, 'c']], 1),
  'retriable errors and conflicts': () => empty().errorResponse(503, 'NOT_LEADER', true).errorResponse(409, 'UNEXPECTED_OFFSET', false),
}

export const ANOMALOUS_HTTP = {
  'inconsistent-offsets': [
    // Three cases: a record is not at its acknowledged offset; the summary of an upload is wrong; a webhook delivers the wrong value.
    () => empty().write({ a: 'info', x: 0 }).log([A]),
    () => empty().upload({ a: 'ok', b: 'ok' }, { records: 2, firstOffset: 1, lastOffset: 2 }).log([A, B]),
    () => withReceiver().write({ x: 'info' }).delivered('k', A).delivered('k', [1, 'x']).log([A, B]),
  ],
  'lost-write': [
    () => twoWritten().log([B]),
    () => empty().upload({ a: 'ok', b: 'ok' }, { records: 2, firstOffset: 0, lastOffset: 1 }).log([A]),
  ],
  'aborted-read': [() => empty().write({ a: 0, b: 'fail' }).log([A, B])],
  duplicate: [
    () =>
      empty()
        .write({ a: 'info' })
        .log([A, [1, 'a']]),
  ],
  'int-nonmonotonic-send': [() => empty().upload({ b: 'ok', a: 'ok' }, { records: 2, firstOffset: 0, lastOffset: 1 }).log([A, B])],
  'broken-condition': [
    () => empty().write({ a: 'info', b: 'info' }, [0, 0]).log([A]),
    () => empty().write({ a: 0 }).write({ b: 1 }, [0, 0]).log([A, B]),
  ],
  'poll-skip': [
    () => withReader().polled(READER, [B]).log([A, B]),
    // The reader starts a new partition at offset 1, and so skips its first record.
    () =>
      withReader()
        .grown('c')
        .grown('d', 1)
        .say(READER, { op: 'poll', partition: 1, records: [[1, 'd']] })
        .log([A, B])
        .log(
          [
            [0, 'c'],
            [1, 'd'],
          ],
          1,
        ),
  ],
  'nonmonotonic-poll': [() => withReader().polled(READER, [A, B]).polled(READER, [B]).log([A, B])],
  stall: [
    // The reader never picks up the new partition.
    () =>
      withReader()
        .grown('c')
        .polled(READER, [A, B])
        .say('nemesis.1', { op: 'drained' })
        .say(READER, { op: 'stop' })
        .log([A, B])
        .log([[0, 'c']], 1),
  ],
  'double-lease': [
    // In the first two cases the job is redelivered within its lease, and the responses arrive in either order. In the third, an
    // acknowledgement succeeds after the job was redelivered.
    () =>
      withWorkers()
        .leased(FIRST, 1)
        .wait(LEASE_MS / 2)
        .leased(SECOND, 2)
        .log([A]),
    () => withWorkers().leased(SECOND, 2).leased(FIRST, 1, { requestedMs: 0 }).log([A]),
    () => withWorkers().leased(FIRST, 1).wait(LEASE_MS).leased(SECOND, 2).did(FIRST).log([A]),
  ],
  'repeated-job': [
    () => withWorkers().leased(FIRST, 1).did(FIRST).wait(LEASE_MS).leased(SECOND, 2).log([A]),
    // The second delivery has a lower attempt number, but was requested after the first, so it cannot be a delayed response.
    () => withWorkers().leased(FIRST, 2).did(FIRST).leased(SECOND, 1).log([A]),
  ],
  'lost-job': [
    () => withWorkers().log([A]),
    () => withWorkers().leased(FIRST, 1).ackFailed(FIRST, 'fail').log([A]),
    () => withWorkers().leased(FIRST, 1, { isRetried: true }).log([A]),
  ],
  'lost-delivery': [() => withReceiver().delivered('k', A).log([A, B])],
  'reordered-delivery': [() => withReceiver().delivered('k', B).delivered('k', A).log([A, B])],
  'server-error': [() => empty().errorResponse(500, 'INTERNAL', false), () => empty().errorResponse(500, 'STORAGE_FAILED', true)],
  'wrong-error': [
    () => empty().errorResponse(404, 'UNKNOWN_TOPIC', false),
    // An `error` event in an SSE stream.
    () => empty().errorResponse(200, 'OFFSET_OUT_OF_RANGE', false),
    () => empty().say(READER, { op: 'die', error: 'INTERNAL' }),
  ],
} satisfies Partial<Record<AnomalyKind, readonly (() => Writing)[]>>
