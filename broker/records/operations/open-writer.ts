/** Opens the writer with which the transports write immediate and delayed records. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type NewRecord, TopicWriter, type TopicWriterDeps, type WrittenRecord } from '../topic-writer.ts'

export type OpenWriterDeps = TopicWriterDeps & {
  /** Stores records until they are due. */
  writeDelayed(context: RequestContext, topic: TopicMetadata, records: readonly NewRecord[]): Promise<WrittenRecord[]>
}

export async function openWriter(context: RequestContext, broker: OpenWriterDeps, topic: string): Promise<TopicWriter> {
  await broker.time.whenKnown()
  return TopicWriter.open(context, broker, topic, (metadata, records) => broker.writeDelayed(context, metadata, records))
}
