/**
 * Compresses the copies of a route. They use gzip whatever the codec of their originals, because every Kafka client can read it, and the
 * consumers of the target may not be those of the source.
 */
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { compressBatch, compressToFit } from '../../protocol/records/batch-rewrite.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { NewRecord, TopicWriter } from '../records/topic-writer.ts'

/** Returns the batch as it is to be stored: compressed if its originals were, or if it would otherwise exceed `max.message.bytes`. */
export async function packCopies(batch: Buffer, config: TopicConfig, isCompressed: boolean): Promise<Buffer> {
  if (batch.length > config.maxDecompressedBytes) return batch
  if (batch.length > config.maxMessageBytes) return (await compressToFit(batch, config.maxMessageBytes)) ?? batch
  const compressed = isCompressed ? await compressBatch(batch, 'gzip') : batch
  return compressed.length < batch.length ? compressed : batch
}

/** Returns the error with which the target refuses a copy even if it is compressed. `error` is the one for the uncompressed copy. */
export async function refusalIfPacked(writer: TopicWriter, copy: NewRecord, error: TidemarkError): Promise<TidemarkError | undefined> {
  if (error.code !== 'RECORD_TOO_LARGE') return error
  const builder = new BatchBuilder()
  builder.append(copy.key, copy.value, copy.timestampMs, copy.headers)
  const { config } = writer
  const { length } = await packCopies(builder.buildSync(), config, false)
  return length > config.maxMessageBytes ? error : writer.refusalOf({ ...copy, value: null, headers: [] })
}
