/** Histories of the transaction workload: valid ones, and ones with one injected anomaly each. */
import type { AnomalyKind } from './anomalies.ts'
import { type Posting, postingValue, type Seen } from './history.ts'
import { ACCOUNTS_TOPIC, historyPartitionOf, RESULTS_TOPIC, TASKS_TOPIC } from './topics.ts'
import { ON_PURPOSE } from './transfers.ts'
import { Writing } from './writing.ts'

const WRITER = 'txn-writer-library-1.1'
const KAFKA_WRITER = 'txn-writer-kafkajs-1.1'
const READER = 'txn-reader-library-1.1'
const KAFKA_READER = 'txn-reader-kafkajs-1.1'
const FINAL = 'txn-final.1'

const POSTINGS: readonly Posting[] = [
  [0, -5],
  [1, 5],
]

/** The two record values of the writer's nth transfer. */
function valuesOf(id: number): [debit: string, credit: string] {
  return POSTINGS.map((posting, index) => postingValue(WRITER, id, index, posting)) as [string, string]
}

const [A, B] = valuesOf(1)
const [C, D] = valuesOf(2)
/** The first two records of the final log. The gaps between offsets stand for markers and aborted records. */
const FIRST: Seen = [0, A]
const SECOND: Seen = [10, B]

class TransactionHistory extends Writing {
  #id = 0

  /** Without `ending`, the writer is killed during the transfer. */
  transfer(ending?: 'ok' | 'fail' | 'info', { error = 'UNAVAILABLE', isAborted = false, process = WRITER } = {}): this {
    const id = ++this.#id
    this.say(process, { op: 'transfer', type: 'invoke', id, postings: POSTINGS, isAborted })
    if (ending === undefined) return this
    return this.say(process, ending === 'ok' ? { op: 'transfer', type: 'ok', id } : { op: 'transfer', type: ending, id, error, why: error })
  }

  reader(process: string): this {
    const isKafka = process.includes('kafkajs')
    return this.say(process, isKafka ? { op: 'start', role: 'member', group: 'g', library: 'kafkajs' } : { op: 'start', role: 'reader' })
  }

  /** The final read. By default, each stage of the chain has copied its input. */
  logs(accounts: readonly string[], tasks = [...new Set(accounts)], results = [...new Set(tasks)]): this {
    for (const [topic, values] of Object.entries({ [ACCOUNTS_TOPIC]: accounts, [TASKS_TOPIC]: tasks, [RESULTS_TOPIC]: results })) {
      const records = values.map((value, index): Seen => [10 * index, value])
      this.say(FINAL, { op: 'final', partition: historyPartitionOf(topic, 0), records })
    }
    return this
  }
}

const empty = (): TransactionHistory => new TransactionHistory()
const committed = (): TransactionHistory => empty().transfer('ok')
/** A committed transfer and an aborted one, with the correct final read. */
const settled = (): TransactionHistory => committed().transfer('fail', { error: ON_PURPOSE, isAborted: true }).logs([A, B])
const withKafkaWriter = (): TransactionHistory =>
  empty().say(KAFKA_WRITER, { op: 'start', role: 'producer', idempotent: true, library: 'kafkajs' })

export const VALID_TRANSACTIONS: Readonly<Record<string, () => Writing>> = {
  'a committed and an aborted transfer': () => settled().say(FINAL, { op: 'transactions', open: [], abortedRecords: 2 }),
  'indeterminate transfers that have committed': () => empty().transfer('info').transfer().logs([A, C, B, D]),
  'indeterminate transfers that were aborted': () => empty().transfer('info').transfer().logs([]),
  'outputs in another order than their inputs': () => committed().logs([A, B], [B, A], [A, B]),
  'a fenced Kafka producer': () => withKafkaWriter().transfer('fail', { error: 'INVALID_PRODUCER_EPOCH', process: KAFKA_WRITER }),
  'a writer that commits before it stops': () => empty().transfer('fail').transfer('ok').say(WRITER, { op: 'stop' }).logs([C, D]),
  'a reader that starts again after a restart': () =>
    settled().reader(READER).polled(READER, [FIRST]).reader('txn-reader-library-1.2').polled('txn-reader-library-1.2', [FIRST, SECOND]),
  'a Kafka reader that repeats a record, and resumes after a restart': () =>
    settled()
      .reader(KAFKA_READER)
      .polled(KAFKA_READER, [FIRST])
      .polled(KAFKA_READER, [FIRST])
      .reader('txn-reader-kafkajs-1.2')
      .polled('txn-reader-kafkajs-1.2', [SECOND]),
}

export const ANOMALOUS_TRANSACTIONS = {
  'torn-transaction': [
    () => committed().logs([A]),
    () => empty().transfer('info').logs([B]),
    () => empty().transfer('fail').logs([A]),
    () => empty().transfer().logs([A]),
  ],
  'lost-transaction': [() => committed().transfer('ok').logs([C, D]), committed],
  'aborted-read': [
    () => empty().transfer('fail').logs([A, B]),
    // A deliberate abort must hold even if the writer was killed or got a successful response.
    () => empty().transfer(undefined, { isAborted: true }).logs([A, B]),
    () => empty().transfer('ok', { isAborted: true }).logs([A, B]),
    // Each reader, and each stage of the chain, receives an aborted record.
    ...[READER, KAFKA_READER].map(
      (reader) => () =>
        settled()
          .reader(reader)
          .polled(reader, [FIRST, [5, C], SECOND]),
    ),
    () => committed().transfer('fail').logs([A, B], [A, B, C]),
    () => committed().transfer('fail').logs([A, B], [A, B], [A, B, C]),
    // A reader receives a record of an aborted attempt, although a later attempt has committed the same value.
    () =>
      settled()
        .reader(READER)
        .polled(READER, [FIRST, [5, B], SECOND]),
  ],
  duplicate: [
    () => committed().logs([A, B, A, B]),
    () => committed().logs([A, B], [A, B, A]),
    () => committed().logs([A, B], [A, B], [A, B, B]),
  ],
  phantom: [() => committed().logs([A, B, 'x 0 0']), () => committed().logs([A, B], [A, B], [A, B, 'x 0 0'])],
  'wrong-balance': [() => committed().logs([A, B.replace(/5$/, '6')]), () => committed().logs([A, B.replace(' 1 ', ' 2 ')])],
  'lost-result': [() => committed().logs([A, B], [A]), () => committed().logs([A, B], [A, B], [B])],
  'inconsistent-offsets': [
    () =>
      settled()
        .reader(READER)
        .polled(READER, [FIRST, [10, C]]),
  ],
  'poll-skip': [READER, KAFKA_READER].map((reader) => () => settled().reader(reader).polled(reader, [SECOND])),
  'nonmonotonic-poll': [() => settled().reader(READER).polled(READER, [FIRST, SECOND]).polled(READER, [SECOND])],
  'hanging-transaction': [() => settled().say(FINAL, { op: 'transactions', open: ['producer 7 is open'], abortedRecords: 0 })],
  stall: [
    () => empty().transfer('fail').say(WRITER, { op: 'stop' }),
    () => settled().reader(READER).polled(READER, [FIRST]).say('nemesis.1', { op: 'drained' }).say(READER, { op: 'stop' }),
  ],
  'wrong-error': [
    () => empty().transfer('fail', { error: 'INVALID_PRODUCER_EPOCH' }),
    () => withKafkaWriter().transfer('info', { error: 'INVALID_TXN_STATE', process: KAFKA_WRITER }),
    () => empty().say('txn-member-1.1', { op: 'die', error: 'INTERNAL: a bug' }),
    () => empty().reader(KAFKA_READER).say(KAFKA_READER, { op: 'break', error: 'OFFSET_OUT_OF_RANGE' }),
  ],
  'server-error': [
    () =>
      empty().say('txn-writer-http-1.1', {
        op: 'http-error',
        path: '/transactions',
        status: 500,
        error: 'INTERNAL',
        message: '',
        retriable: false,
      }),
  ],
} satisfies Partial<Record<AnomalyKind, readonly (() => Writing)[]>>
