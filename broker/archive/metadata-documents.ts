/** Encodes the documents that contain the whole metadata. That takes many turns of the event loop in a large cluster. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { lazySnapshot } from '../../controller/metadata/snapshot.ts'
import { SnapshotEncoder } from '../../controller/quorum/snapshot-encoder.ts'
import { asField } from '../../protocol/grpc/encoded-fields.ts'
import { type PointPartition, RestorePoint } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { chunksOf, mapInTurns, nextTurn, type Turns } from '../../runtime/turns.ts'
import { documentOf } from './documents.ts'

/** The number of `RestorePoint.metadata`. */
const METADATA_FIELD = 1

export async function snapshotDocument(timers: Turns, image: MetadataImage): Promise<Buffer[]> {
  return documentOf(Buffer.concat(await encodeRestorable(timers, image)))
}

export async function pointDocument(timers: Turns, image: MetadataImage, all: readonly PointPartition[]): Promise<Buffer[]> {
  const metadata = asField(METADATA_FIELD, await encodeRestorable(timers, image))
  const encode = (partitions: PointPartition[]): Uint8Array => RestorePoint.encode({ metadata: undefined, partitions }).finish()
  return documentOf(Buffer.concat([...metadata, ...(await mapInTurns(timers, chunksOf(all), encode, 1))]))
}

/** Omits the archive states. A restore takes those from the manifests, which are more recent. */
async function encodeRestorable(timers: Turns, image: MetadataImage): Promise<Uint8Array[]> {
  const snapshot = lazySnapshot(image)
  const records = Iterator.from(snapshot.records).filter(({ record }) => record?.$case !== 'archive')
  const encoder = new SnapshotEncoder({ ...snapshot, records })
  for (;;) {
    const pieces = encoder.step()
    if (pieces !== undefined) return pieces
    await nextTurn(timers)
  }
}
