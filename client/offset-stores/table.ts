/** The interface between a group consumer and the table in which a database stores its offsets. */
import { TidemarkError } from '../../protocol/errors.ts'
import { reasonOf } from '../reason.ts'

export const TABLE_NAME_DEFAULT = 'tidemark_offsets'

/** The key under which a store exposes its table to the consumer. It is registered, so that another copy of this package finds it too. */
export const TABLE: unique symbol = Symbol.for('tidemark.offsets.table')

/** An offset store from `sqliteOffsets` or `postgresOffsets`. */
export interface DatabaseOffsetStore {
  /** @internal */
  readonly [TABLE]: OffsetTable
}

/** A partition's row, which is identified by group, topic id and partition, and the assignment that writes to it. */
export interface OffsetRow {
  readonly group: string
  readonly topic: string
  readonly topicId: string
  readonly partition: number
  /** The fencing token: the member id and the assignment epoch. The epoch alone is not enough, because it restarts with a deleted group. */
  readonly owner: string
}

/** A compare-and-set of a row's offset. */
export interface OffsetChange extends OffsetRow {
  readonly from: bigint | null
  readonly to: bigint
}

/** `claim` and `advance` throw a `StoreError` if the database fails. */
export interface OffsetTable {
  /** Makes `row.owner` the owner of the row, and returns its offset. Creates the table and the row if necessary. */
  claim(row: OffsetRow): bigint | null | Promise<bigint | null>
  /** Applies the change in a transaction of its own. Throws `fencedError` if the row has another owner or offset. */
  advance(change: OffsetChange): void | Promise<void>
  /** Returns a retriable error if a transient failure of this kind of database caused the application's error. */
  transientErrorOf(error: unknown): StoreError | undefined
}

/** A failure of the store, as opposed to one of the handler. It never counts against the record. */
export class StoreError extends TidemarkError {}

export function fencedError({ topic, partition }: OffsetRow): StoreError {
  const detail = `the stored offset of ${topic}-${partition} was claimed by another member or changed by another program`
  return new StoreError('STALE_MEMBER_EPOCH', detail, { retriable: true })
}

/** Wraps an error of the database driver. A transient error is retried, and any other fails the consumer. */
export function databaseError(database: string, cause: unknown, isTransient: boolean): StoreError {
  return new StoreError(isTransient ? 'UNAVAILABLE' : 'USAGE', `the ${database} offset store failed: ${reasonOf(cause)}`, { cause })
}

export type DriverError = Readonly<Record<string, unknown>>

const CAUSES_MAX = 100

/** Lists an error and those that it wraps, outermost first. Query builders and applications wrap the errors of the driver. */
export function causesOf(error: unknown): DriverError[] {
  const causes: DriverError[] = []
  const candidates = new Set([error])
  for (const candidate of candidates) {
    if (typeof candidate !== 'object' || candidate === null) continue
    if (causes.push(candidate as DriverError) === CAUSES_MAX) break
    const { cause, errors } = candidate as DriverError
    for (const wrapped of [cause, errors].flat()) candidates.add(wrapped)
  }
  return causes
}

export function endedTransactionError(): StoreError {
  return new StoreError('USAGE', 'the callback of `offsets.transaction` must not end the transaction; throw an error to roll it back')
}

/** Quotes a name as an SQL identifier. Throws `USAGE` if the database could not store it unchanged. */
export function quoteIdentifier(name: unknown, option: string, bytesMax: number): string {
  if (typeof name !== 'string' || name === '' || name.includes('\0') || !name.isWellFormed() || Buffer.byteLength(name) > bytesMax)
    throw new TidemarkError('USAGE', `${option} must be a name of 1 to ${bytesMax} bytes of UTF-8, without NUL characters`)
  return `"${name.replaceAll('"', '""')}"`
}
