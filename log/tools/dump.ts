/**
 * Reads the files of a closed log for `tidemark log`. It never writes. It continues past a wrong checksum, but stops and reports
 * corruption where no batch can be parsed.
 */
import { type BatchHeader, isChecksumValid, isTransactional, readAttributes, readBatchHeader } from '../../protocol/records/batch-header.ts'
import { readMarker } from '../../protocol/records/control-batch.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import type { FileHandle, Files } from '../../runtime/runtime.ts'
import { batchChunks, type Damage } from '../segments/batch-walk.ts'

export type DumpedItem =
  | {
      readonly kind: 'batch'
      readonly position: number
      readonly header: BatchHeader
      readonly isChecksumRight: boolean
      /** A copy of the whole batch. */
      readonly batch: Buffer
    }
  | ({ readonly kind: 'damage' } & Damage)

/**
 * Yields the batches of a `.log` file, starting at byte `position`, which must be a batch boundary. Propagates file errors such as
 * `ENOENT`.
 */
export async function* dumpSegment(files: Files, path: string, position = 0): AsyncGenerator<DumpedItem> {
  const handle = await files.open(path, 'read')
  try {
    const { sizeBytes } = await handle.stat()
    yield* dumpOpen(handle, position, sizeBytes)
  } finally {
    await handle.close()
  }
}

/** The part that a batch has in a transaction: its records, or the marker that ends it. Undefined for a batch outside of transactions. */
export function transactionRole(batch: Buffer): 'records' | 'commit' | 'abort' | undefined {
  const marker = readMarker(batch)
  if (marker !== undefined) return marker.committed ? 'commit' : 'abort'
  return isTransactional(readAttributes(batch)) ? 'records' : undefined
}

/** Returns the positions of the transactional batches of a `.log` file that no commit marker in the same file covers. */
export async function uncommittedBatches(files: Files, path: string): Promise<ReadonlySet<number>> {
  const uncommitted = new Set<number>()
  const openByProducer = new Map<number, number[]>()
  for await (const item of dumpSegment(files, path)) {
    if (item.kind === 'damage') break
    const { producerId } = item.header
    // A corrupt batch may have been an abort marker.
    const role = item.isChecksumRight ? transactionRole(item.batch) : 'abort'
    if (role === undefined) continue
    const open = openByProducer.get(producerId) ?? []
    if (role === 'records') {
      uncommitted.add(item.position)
      open.push(item.position)
      openByProducer.set(producerId, open)
      continue
    }
    openByProducer.delete(producerId)
    if (role === 'commit') for (const position of open) uncommitted.delete(position)
  }
  return uncommitted
}

async function* dumpOpen(handle: FileHandle, from: number, fileBytes: number): AsyncGenerator<DumpedItem> {
  const chunks = batchChunks(handle, { from, to: fileBytes, firstOffset: undefined, checkCrc: false })
  for (let chunk = await chunks.next(); ; chunk = await chunks.next()) {
    if (chunk.done) {
      if (chunk.value.damage !== undefined) yield { kind: 'damage', ...chunk.value.damage }
      return
    }
    for (const { batch, position } of chunk.value) {
      const item = readItem(Buffer.from(batch), position)
      yield item
      if (item.kind === 'damage') return
    }
  }
}

function readItem(batch: Buffer, position: number): DumpedItem {
  try {
    return { kind: 'batch', position, header: readBatchHeader(batch), isChecksumRight: isChecksumValid(batch), batch }
  } catch (error) {
    return { kind: 'damage', position, what: thrownMessage(error) }
  }
}
