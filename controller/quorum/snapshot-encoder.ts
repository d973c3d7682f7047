/**
 * Encodes a metadata snapshot in steps, because that of a large cluster takes seconds. Protobuf decodes concatenated messages as one, so the
 * result equals the encoding of the whole snapshot.
 */
import { type MetadataRecord, MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { chunksOf } from '../../runtime/turns.ts'
import type { LazySnapshot } from '../metadata/snapshot.ts'

export const RECORDS_PER_STEP = 2000

export class SnapshotEncoder {
  readonly #snapshot: LazySnapshot
  readonly #chunks: Iterator<MetadataRecord[], undefined>
  readonly #pieces: Uint8Array[]

  constructor(snapshot: LazySnapshot) {
    this.#snapshot = snapshot
    this.#chunks = chunksOf(snapshot.records, RECORDS_PER_STEP)
    this.#pieces = [MetadataSnapshot.encode({ version: snapshot.version, records: [] }).finish()]
  }

  /** Encodes the next records. The last step returns the pieces of the encoded snapshot. */
  step(): Uint8Array[] | undefined {
    const records = this.#chunks.next().value ?? []
    const isLast = records.length < RECORDS_PER_STEP
    this.#pieces.push(MetadataSnapshot.encode({ ...(isLast && this.#snapshot), version: 0, records }).finish())
    return isLast ? this.#pieces : undefined
  }
}
