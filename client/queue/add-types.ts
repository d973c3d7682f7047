/** The public types for adding jobs. */
import type { JobOptions } from '../../protocol/jobs/job-options.ts'
import type { OutgoingRecord } from '../types.ts'

/** The type in which a key or value is added, if workers read it as `T`. Bytes can also be given as text. */
export type Addable<T> = T extends Buffer ? Uint8Array | string : T

/** The options of `add`. */
export interface AddOptions<K = unknown> extends JobOptions, Pick<OutgoingRecord<K, never>, 'key' | 'headers' | 'partition'> {
  /** Withdraws the job. If it may have been written already, the error has the outcome `indeterminate`. */
  readonly signal?: AbortSignal
}

/** A `Queue`, as far as `Transaction.add` needs its types. */
export interface JobTarget<K, V> {
  /** See `Queue.add`. */
  add(value: V | null, options?: AddOptions<K>): Promise<string>
}
