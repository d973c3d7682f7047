/** The interface between an outbox and its database. */
import { TidemarkError } from '../../protocol/errors.ts'
import { quoteIdentifier } from '../offset-stores/table.ts'
import { reasonOf } from '../reason.ts'
import type { OutboxOptions, OutboxStatus, RefusedRow } from './types.ts'

/** The approximate size of the rows of a batch. */
export const BATCH_BYTES: number = 4 * 1024 * 1024
export const LISTED_ROWS_MAX = 1000

export interface NewRow {
  readonly kind: string
  readonly topic: string
  readonly key: Buffer | null
  readonly value: Buffer | null
  /** A JSON object. */
  readonly options: string | null
}

export interface Row extends NewRow {
  readonly id: string
  /** By the clock of the database. */
  readonly ageMs: number
}

/** The methods throw `databaseFailure`. Those with an `owner` do nothing and return false unless it has made the last claim. */
export interface OutboxTable {
  readonly name: string
  create(): Promise<void>
  /** A name that no other outbox has. */
  identity(): Promise<string>
  /** Returns the batch that was begun and not ended, if any. */
  claim(owner: string): Promise<string | undefined>
  /** The oldest rows that are neither refused nor behind a refused row of their key. */
  next(limit: number): Promise<Row[]>
  /** Durably records which rows a batch has. */
  begin(owner: string, batch: string, ids: readonly string[]): Promise<boolean>
  /** Forgets the batch, and deletes its rows if they are published. */
  end(owner: string, isPublished: boolean): Promise<boolean>
  /** Sets a row aside. With `wholeTopic`, also the others of its topic. */
  refuse(owner: string, row: Row, error: string, wholeTopic: boolean): Promise<void>
  /** Without `counts`, `waiting` is 0, because counting reads every row. */
  status(counts: boolean): Promise<OutboxStatus>
  refused(): Promise<RefusedRow[]>
  /** Undefined `ids` select all refused rows. */
  resolve(action: 'retry' | 'drop', ids: readonly string[] | undefined): Promise<number>
}

/** The quoted names of the tables and indexes. PostgreSQL truncates a name beyond 63 bytes. */
export function namesOf({ table = 'tidemark_outbox' }: OutboxOptions): Record<'rows' | 'relay' | 'waiting' | 'refused', string> {
  const rows = quoteIdentifier(table, 'table', 55)
  const withSuffix = (suffix: string): string => `${rows.slice(0, -1)}_${suffix}"`
  return { rows, relay: withSuffix('relay'), waiting: withSuffix('waiting'), refused: withSuffix('refused') }
}

export function databaseFailure(table: string, cause: unknown, isTransient: boolean): TidemarkError {
  return new TidemarkError(isTransient ? 'UNAVAILABLE' : 'USAGE', `the outbox table ${table} failed: ${reasonOf(cause)}`, { cause })
}
