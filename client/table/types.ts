/** The public option and event types of tables. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Size } from '../../protocol/text/units.ts'
import type { OutgoingHeaders } from '../types.ts'

/** Options for `Tidemark.table`. */
export interface TableOptions<Key = unknown> {
  /** The memory limit for the keys and decoded values. A table that exceeds it fails with `TABLE_TOO_LARGE`. Default 256 MiB. */
  readonly maxBytes?: Size | undefined
  /** Includes only the keys whose latest record matches these conditions, such as `key=eu.*`. Default: all keys. */
  readonly filter?: string | readonly string[] | undefined
  /** Includes only these keys. Default: all keys. */
  readonly keys?: readonly Key[] | undefined
  /** Cancels the initial load. Has no effect after the table has opened. */
  readonly signal?: AbortSignal | undefined
}

/** Options for `Table.set` and `Table.delete`. */
export interface TableWriteOptions {
  /** The headers of the record. */
  readonly headers?: OutgoingHeaders | undefined
  /** Cancels the write. If the record may have been written already, the error has the outcome `indeterminate`. */
  readonly signal?: AbortSignal | undefined
}

/** A change to one key of a table. */
export interface TableChange<K, V> {
  readonly key: K
  /** The new value, or undefined if the key was removed. */
  readonly value: V | undefined
  /** The previous value, or undefined if the key was added. */
  readonly previous: V | undefined
}

/** The events of a table and their payloads. */
export interface TableEvents<K, V> {
  /** A key was added, updated or removed. The table already contains the change. */
  readonly change: TableChange<K, V>
  /** The table cannot read its topic, a record cannot be decoded, or a listener threw. Without a listener, the error is a process warning. */
  readonly error: TidemarkError
}

/** An event listener. A returned promise is not awaited, but its rejection is reported like an exception. */
export type TableListener<K, V, Name extends keyof TableEvents<K, V>> = (event: TableEvents<K, V>[Name]) => unknown
