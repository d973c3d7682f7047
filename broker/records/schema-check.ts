/** How writers apply `schema.required`. The validator of `../schemas/` is loaded by the first write to a topic with that setting. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { readRecordCount } from '../../protocol/records/batch-header.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { PartitionServices } from '../partitions/services.ts'

/** How long a write waits for the registry. The lookup continues afterwards, so a retry can use its result. */
const SCHEMA_WAIT_MS = 5000

export type RecordFields = Pick<RecordView, 'key' | 'value' | 'headers'>

export interface InvalidRecord {
  readonly index: number
  readonly reason: string
}

/** The invalid records, or a lookup after which the validation must be repeated. A lookup never rejects. */
export type Verdict = readonly InvalidRecord[] | Promise<unknown>

/** The validation of one write. Its methods throw `REGISTRY_UNAVAILABLE` if an id is unknown and its lookup has failed. */
export interface Validation {
  ofRecords(records: readonly RecordFields[]): Verdict
  /** `encoded` holds the decompressed records of a well-formed batch. */
  ofEncoded(encoded: Buffer): Verdict
}

export interface SchemaValidator {
  begin(topic: TopicMetadata, deadlineMs: number): Validation
  close(): void
}

export interface SchemaCheckDeps extends Pick<PartitionServices, 'runtime' | 'view'> {
  readonly validator: SchemaValidator
}

export function requiresSchema(topic: TopicMetadata | undefined): boolean {
  return topic !== undefined && topic.config.requiredSchema !== 'none'
}

/** Returns the records that the topic's leader would refuse. Rejects with `REGISTRY_UNAVAILABLE` if that cannot be determined. */
export async function findInvalid(
  broker: SchemaCheckDeps,
  topic: TopicMetadata,
  records: readonly RecordFields[],
): Promise<readonly InvalidRecord[]> {
  if (!requiresSchema(topic)) return []
  const validation = broker.validator.begin(topic, broker.runtime.clock.monotonic() + SCHEMA_WAIT_MS)
  for (;;) {
    const verdict = validation.ofRecords(records)
    if (!(verdict instanceof Promise)) return verdict
    await verdict
  }
}

/** Like `findInvalid`, but rejects with the error of the first invalid record. */
export async function checkSchemas(broker: SchemaCheckDeps, topic: TopicMetadata, records: readonly RecordFields[]): Promise<void> {
  const invalid = await findInvalid(broker, topic, records)
  if (invalid.length > 0) throw batchError(invalid, records.length)
}

export function invalidRecordError(reason: string): TidemarkError {
  return new TidemarkError('INVALID_RECORD', reason, { outcome: 'failed' })
}

export function lookupPendingError(topic: string): TidemarkError {
  return new TidemarkError('BUSY', `the leader is looking up the schema ids of ${topic}`, { retryAfterMs: 50, outcome: 'failed' })
}

function batchError(invalid: readonly InvalidRecord[], recordCount: number): TidemarkError {
  const { index, reason } = invalid[0] as InvalidRecord
  const others = invalid.length > 1 ? `, the first of ${invalid.length} invalid records` : ''
  return invalidRecordError(recordCount > 1 ? `${reason} (record ${index} of the batch${others})` : reason)
}

/** Validates one batch during its append, which cannot wait. If an attempt needs a lookup, the caller awaits that and appends again. */
export class BatchCheck {
  /** Set if the batch was refused because of these records. */
  invalid: readonly InvalidRecord[] | undefined
  readonly #broker: SchemaCheckDeps
  readonly #topic: string
  readonly #deadlineMs: number
  #validation: Validation | undefined
  #lookup: Promise<unknown> | undefined

  constructor(broker: SchemaCheckDeps, topic: string, waitMs = SCHEMA_WAIT_MS) {
    this.#broker = broker
    this.#topic = topic
    this.#deadlineMs = broker.runtime.clock.monotonic() + Math.min(waitMs, SCHEMA_WAIT_MS)
  }

  get needsLookup(): boolean {
    return this.#lookup !== undefined
  }

  takeLookup(): Promise<unknown> | undefined {
    const lookup = this.#lookup
    this.#lookup = undefined
    return lookup
  }

  /** Throws unless the batch may be appended now. */
  inspect(batch: Buffer, records: Buffer): void {
    const { view, validator } = this.#broker
    const topic = view.image.topics.get(this.#topic)
    if (topic === undefined || !requiresSchema(topic)) return
    this.#validation ??= validator.begin(topic, this.#deadlineMs)
    const verdict = this.#validation.ofEncoded(records)
    if (verdict instanceof Promise) {
      this.#lookup = verdict
      throw lookupPendingError(topic.name)
    }
    if (verdict.length === 0) return
    this.invalid = verdict
    throw batchError(verdict, readRecordCount(batch))
  }
}
