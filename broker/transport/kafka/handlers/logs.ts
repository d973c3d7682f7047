/** DeleteRecords and DescribeLogDirs. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import {
  type DataDirDescription,
  deleteRecords,
  describeDataDir,
  describeLogs,
  type PartitionLogDescription,
} from '../../../records/operations/logs.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { DELETE_RECORDS, DESCRIBE_LOG_DIRS } from '../schemas/admin.ts'

/** The offset that stands for the high watermark in DeleteRecords. */
const HIGH_WATERMARK = -1

export async function handleDeleteRecords(
  { broker, context }: KafkaCall,
  { topics }: Message<typeof DELETE_RECORDS.request>,
): Promise<Draft<typeof DELETE_RECORDS.response>> {
  const requested = topics.flatMap(({ name, partitions }) =>
    partitions.map(({ partitionIndex, offset }) => ({
      topic: name,
      topicId: Buffer.alloc(0),
      partition: partitionIndex,
      target: offset === HIGH_WATERMARK ? ({ $case: 'all', value: true } as const) : ({ $case: 'beforeOffset', value: offset } as const),
    })),
  )
  const response = await deleteRecords(context, broker, { partitions: requested }).catch((error: unknown) => ({
    partitions: requested.map(() => ({ error: TidemarkError.from(error), logStartOffset: 0 })),
  }))
  const results = response.partitions.values()
  return {
    topics: topics.map(({ name, partitions }) => ({
      name,
      partitions: partitions.map(({ partitionIndex }) => {
        const { error, logStartOffset } = results.next().value as (typeof response.partitions)[number]
        if (error !== undefined) return { partitionIndex, lowWatermark: -1, errorCode: kafkaCodeOf(error) }
        return { partitionIndex, lowWatermark: logStartOffset, errorCode: KAFKA_CODE.none }
      }),
    })),
  }
}

export async function handleDescribeLogDirs(
  { broker, context }: KafkaCall,
  { topics }: Message<typeof DESCRIBE_LOG_DIRS.request>,
): Promise<Draft<typeof DESCRIBE_LOG_DIRS.response>> {
  const partitionsByTopic = topics === null ? undefined : new Map(topics.map(({ topic, partitions }) => [topic, partitions]))
  let logs: PartitionLogDescription[]
  let directory: DataDirDescription
  try {
    const known = [...(partitionsByTopic?.keys() ?? [])].filter((topic) => broker.view.image.topics.has(topic))
    // Skip `describeLogs` if none of the requested topics exists, because it treats an empty list as all topics.
    logs = partitionsByTopic !== undefined && known.length === 0 ? [] : await describeLogs(context, broker, known)
    directory = await describeDataDir(context, broker)
  } catch (error) {
    return { errorCode: kafkaCodeOf(TidemarkError.from(error)), results: [] }
  }
  const byTopic = Map.groupBy(
    logs.filter(({ topic, partition }) => partitionsByTopic === undefined || partitionsByTopic.get(topic)?.includes(partition)),
    ({ topic }) => topic,
  )
  const { path, freeBytes, totalBytes } = directory
  return {
    errorCode: KAFKA_CODE.none,
    results: [
      {
        errorCode: KAFKA_CODE.none,
        logDir: path,
        topics: [...byTopic].map(([name, partitions]) => ({
          name,
          partitions: partitions.map(({ partition, sizeBytes, highWatermark, logEndOffset }) => ({
            partitionIndex: partition,
            partitionSize: sizeBytes,
            offsetLag: Math.max(0, highWatermark - logEndOffset),
            isFutureKey: false,
          })),
        })),
        totalBytes,
        usableBytes: freeBytes,
      },
    ],
  }
}
