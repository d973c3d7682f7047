/**
 * The history of a chaos run: the operations and observations of the clients and of the fault injector (the nemesis). Each start of a
 * process writes one file of JSON lines, and the files are merged by time.
 *
 * Times are milliseconds of the machine's monotonic clock, which all processes share. An invocation is logged before the operation starts
 * and a result after it ends, each with a single write, so the history of a killed process contains every operation that it started. Record
 * values are unique, in the form `process:number`.
 */
import { closeSync, mkdirSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import type { FeatureEvent } from './features/history.ts'

export type Seen = readonly [offset: number, value: string]

export type Latest = readonly [offset: number, key: string, value: string]

export type At = readonly [partition: number, offset: number]

/** How an unsuccessful operation ended. `fail`: it definitely had no effect. `info`: its outcome is unknown. */
type Ending = 'fail' | 'info'

/** Kafka client libraries, which give weaker guarantees than the tidemark client. */
export type KafkaLibrary = (typeof KAFKA_LIBRARIES)[number]
export const KAFKA_LIBRARIES = ['kafkajs', 'platformatic'] as const
/** The Kafka library whose consumers keep their position when they rejoin a group, so they may not start at the committed offset. */
export const GOES_ON: KafkaLibrary = 'kafkajs'

/** What the response to an NDJSON upload reports for one partition. */
export interface UploadedSpan {
  readonly partition: number
  readonly records: number
  readonly firstOffset: number
  readonly lastOffset: number
}

/** The lease of a job that was received over HTTP. */
export interface HttpLease {
  /** When the request was sent. The lease lasts at least `leaseMs` from then. */
  readonly requestedMs: number
  readonly leaseMs: number
}

/** What must hold during a lasting fault, besides progress. */
export interface Expectation {
  /** The faulty node, or both ends of the faulty link. */
  readonly suspects: readonly number[]
  /** The code of the health warning that must name a suspect. */
  readonly warning?: string
  /** The fault may block the heartbeats of a suspect. If it is fenced, the warning is not required. */
  readonly mayLoseSession?: boolean
  /** The suspect must fail `/readyz`. */
  readonly isUnready?: boolean
  /** The limit for the median latency of writes. */
  readonly medianMaxMs?: number
}

/** A node's responses to `/readyz` and `/healthz`. */
export interface NodeReport {
  readonly nodeId: number
  readonly isReady: boolean
  readonly warnings: readonly { readonly code: string; readonly message: string }[]
}

/** One record of a transfer. The amounts of a transfer add up to zero. */
export type Posting = readonly [account: number, amount: number]

/** The record value of a posting: a unique id, the account and the amount, separated by spaces. */
export function postingValue(process: string, transferId: number, index: number, [account, amount]: Posting): string {
  return `${process}:${transferId}/${index} ${account} ${amount}`
}

export type Happened =
  | FeatureEvent
  | { readonly op: 'start'; readonly role: 'producer'; readonly idempotent: boolean; readonly library?: KafkaLibrary }
  | { readonly op: 'start'; readonly role: 'worker' | 'reader' | 'keeper' | 'registrar' | 'observer' | 'receiver' | 'nemesis' }
  | { readonly op: 'start'; readonly role: 'member'; readonly group: string; readonly library?: KafkaLibrary }
  /** The process stopped cleanly on request. */
  | { readonly op: 'stop' }
  /** The process failed unexpectedly. */
  | { readonly op: 'die'; readonly error: string }
  /**
   * A client starts to send a record. The records of one HTTP request have the same `request` number and, in a conditional write, the same
   * `ifMatch` position. `dueMs` is the wall clock time at which a delayed record is due.
   */
  | {
      readonly op: 'send'
      readonly type: 'invoke'
      readonly id: number
      readonly value: string
      readonly request?: number
      readonly ifMatch?: At
      readonly dueMs?: number
    }
  /** A record was acknowledged. `at` is omitted for a delayed record, and for an NDJSON upload, whose response has only a summary (the `uploaded` entry). */
  | { readonly op: 'send'; readonly type: 'ok'; readonly id: number; readonly at?: At }
  | { readonly op: 'send'; readonly type: Ending; readonly id: number; readonly error: string }
  | { readonly op: 'uploaded'; readonly request: number; readonly spans: readonly UploadedSpan[] }
  /** An HTTP error response, or an `error` event in an SSE stream with status 200. */
  | {
      readonly op: 'http-error'
      readonly path: string
      readonly status: number
      readonly error: string
      readonly message: string
      readonly retriable: boolean
    }
  /** A client starts a transaction. If `isAborted`, the client makes it fail on purpose. */
  | {
      readonly op: 'transfer'
      readonly type: 'invoke'
      readonly id: number
      readonly postings: readonly Posting[]
      readonly isAborted: boolean
    }
  | { readonly op: 'transfer'; readonly type: 'ok'; readonly id: number }
  | { readonly op: 'transfer'; readonly type: Ending; readonly id: number; readonly error: string; readonly why: string }
  /**
   * The state after all transactional clients have stopped. `open` describes the transactions that did not end in time, and
   * `abortedRecords` counts the records that only a read-uncommitted consumer receives.
   */
  | { readonly op: 'transactions'; readonly open: readonly string[]; readonly abortedRecords: number }
  /** The webhook receiver accepts a delivery. */
  | { readonly op: 'webhook'; readonly at: At; readonly key: string; readonly value: string }
  /**
   * Records that were delivered to the application together. `epoch` is a member's assignment epoch, or a Kafka consumer's generation.
   * `wallMs` is the wall clock time at which delayed records arrived.
   */
  | {
      readonly op: 'poll'
      readonly partition: number
      readonly epoch?: number
      readonly records: readonly Seen[]
      readonly wallMs?: number
    }
  /** A member was assigned a partition, and starts at this offset. */
  | { readonly op: 'take'; readonly at: At; readonly epoch: number }
  /** A Kafka consumer joined a new generation and fetches its committed offsets. Its start offsets follow as `take` entries. */
  | { readonly op: 'join'; readonly epoch: number }
  /** A Kafka consumer or a stage of the transaction chain exhausted its retries during a long fault, and restarts. */
  | { readonly op: 'break'; readonly error: string }
  /**
   * A group member starts an offset commit. `epoch` is omitted if the Kafka library chooses the generation only when it sends the commit.
   */
  | { readonly op: 'commit'; readonly type: 'invoke'; readonly id: number; readonly at: At; readonly epoch?: number }
  | { readonly op: 'commit'; readonly type: 'ok'; readonly id: number }
  | { readonly op: 'commit'; readonly type: Ending; readonly id: number; readonly error: string }
  /** A worker received a job. The `ok` entry with the same id records that the job was acknowledged successfully. */
  | {
      readonly op: 'job'
      readonly type: 'invoke'
      readonly id: number
      readonly at: At
      readonly attempt: number
      /** Whether the worker returns the job for a retry, which ends the lease early, instead of acknowledging it. */
      readonly isRetried?: boolean
      readonly lease?: HttpLease
    }
  | { readonly op: 'job'; readonly type: 'ok'; readonly id: number }
  | { readonly op: 'job'; readonly type: Ending; readonly id: number; readonly error: string }
  /** An observer reads the start or end offsets of the partitions, or the committed offsets of a group. */
  | { readonly op: 'look'; readonly type: 'invoke'; readonly id: number; readonly what: Looked }
  | { readonly op: 'look'; readonly type: 'ok'; readonly id: number; readonly at: readonly At[] }
  /** The `keeper` client writes the next value of a key to the compacted topic. */
  | { readonly op: 'put'; readonly type: 'invoke'; readonly id: number; readonly key: string; readonly value: string }
  | { readonly op: 'put'; readonly type: 'ok'; readonly id: number; readonly at: At }
  | { readonly op: 'put'; readonly type: Ending; readonly id: number; readonly error: string }
  /** A write of the `keeper` client to the topic with size-based retention was not acknowledged. */
  | { readonly op: 'fill'; readonly type: Ending; readonly error: string }
  /** The `registrar` client creates, alters or deletes a topic. `value` is the new value of the topic's `retention.ms` setting. */
  | {
      readonly op: 'change'
      readonly type: 'invoke'
      readonly id: number
      readonly topic: string
      readonly verb: 'create' | 'alter' | 'delete'
      readonly value: string
    }
  | { readonly op: 'change'; readonly type: 'ok'; readonly id: number }
  | { readonly op: 'change'; readonly type: Ending; readonly id: number; readonly error: string; readonly why: string }
  /** The retained offset range of a partition with size-based retention. */
  | { readonly op: 'kept'; readonly partition: number; readonly start: number; readonly end: number }
  /**
   * Starts a period of faults, which lasts until the `heal` entry. A `whole` entry follows when the cluster has recovered, or `not whole`
   * if the recovery times out.
   */
  | { readonly op: 'period' }
  | { readonly op: 'fault'; readonly kind: string; readonly target: string }
  /** A fault that had no effect, because its target was down or there was nothing to cut. */
  | { readonly op: 'miss'; readonly kind: string }
  /** A lasting fault is in effect from now until the `heal` entry. */
  | ({ readonly op: 'lasting'; readonly kind: string } & Expectation)
  | { readonly op: 'health'; readonly reports: readonly NodeReport[]; readonly fenced: readonly number[] }
  | { readonly op: 'heal' }
  /** A node's disk is replaced with an empty one. */
  | { readonly op: 'replace'; readonly target: string }
  | { readonly op: 'whole' }
  | { readonly op: 'not whole'; readonly what: string }
  /** A process exited. `told` is the signal that it was sent, if any, and `said` is the tail of its standard error. */
  | {
      readonly op: 'end'
      readonly name: string
      readonly exitCode: number | null
      readonly signal: string | null
      readonly told?: string | undefined
      readonly said: string
    }
  /** One chunk of the final read of the topic. */
  | { readonly op: 'final'; readonly partition: number; readonly records: readonly Seen[] }
  /** One chunk of the final read of the compacted topic. */
  | { readonly op: 'latest'; readonly partition: number; readonly records: readonly Latest[] }
  /** The topics created by the `registrar` client that exist at the end of the run, each with its `retention.ms` value. */
  | { readonly op: 'topics'; readonly found: Readonly<Record<string, string>> }
  /**
   * Marks the end of the workload: the producers have stopped, and the groups have had time to catch up. The readers are stopped next, and
   * read to the end of the topic before they exit.
   */
  | { readonly op: 'drained' }

/** The subject of an offset query: the start offsets of the partitions, their end offsets, or the committed offsets of a group. */
export type Looked = 'start' | 'end' | { readonly group: string }

export type Entry = Happened & {
  /** The name and incarnation number of the process that wrote the entry, such as `producer-1.3` for the third start of `producer-1`. */
  readonly process: string
  /** Time of the entry, in milliseconds of the monotonic clock. */
  readonly t: number
}

export function monotonicMs(): number {
  return Number(process.hrtime.bigint() / 1000n) / 1000
}

export class HistoryFile {
  readonly #file: number

  /** Creates `<process>.ndjson`, which must not exist: each incarnation has its own file. */
  constructor(directory: string, process: string) {
    mkdirSync(directory, { recursive: true })
    this.#file = openSync(join(directory, `${process}.ndjson`), 'ax')
  }

  write(happened: Happened): void {
    writeSync(this.#file, `${JSON.stringify({ t: monotonicMs(), ...happened })}\n`)
  }

  close(): void {
    closeSync(this.#file)
  }
}

/** Reads and merges all histories of a run. The last line of a killed process may be incomplete. */
export function readHistory(directory: string): Entry[] {
  const entries: Entry[] = []
  for (const name of readdirSync(directory).sort()) {
    if (!name.endsWith('.ndjson')) continue
    const process = name.slice(0, -'.ndjson'.length)
    const lines = readFileSync(join(directory, name), 'utf8').split('\n')
    const last = lines.pop() ?? ''
    for (const line of lines) entries.push({ process, ...(JSON.parse(line) as Happened & { t: number }) })
    if (last !== '' && !isCut(last)) throw new Error(`${name} has a last line without an end that is a whole one`)
  }
  return entries.sort((a, b) => a.t - b.t)
}

/** Whether a process uses the HTTP topic, judging by its name. */
export function isHttpProcess(name: string): boolean {
  return name.startsWith('http-')
}

/** Whether a process belongs to the transaction workload, judging by its name. */
export function isTransactionProcess(name: string): boolean {
  return name.startsWith('txn-')
}

/** Whether a process runs the workloads that `--all-features` adds, judging by its name. */
export function isFeatureProcess(name: string): boolean {
  return name.startsWith('feature-')
}

/**
 * Splits a history by workload. Entries do not name their topic, so the parts must be checked separately. The parts with consumers that
 * must catch up include the `drained` entry.
 */
export function splitHistory(history: readonly Entry[]): Readonly<Record<'main' | 'http' | 'transactions' | 'features', readonly Entry[]>> {
  return {
    main: history.filter(({ process }) => !isHttpProcess(process) && !isTransactionProcess(process) && !isFeatureProcess(process)),
    features: history.filter(({ process }) => isFeatureProcess(process)),
    http: history.filter(({ process, op }) => isHttpProcess(process) || op === 'drained'),
    transactions: history.filter(({ process, op }) => isTransactionProcess(process) || op === 'drained'),
  }
}

function isCut(line: string): boolean {
  try {
    JSON.parse(line)
    return false
  } catch {
    return true
  }
}
