/** Everything that a client can see of a cluster, as JSON: what is stored today has to read the same in every later version. */
import type { Tidemark } from '../../client/index.ts'

export interface StoredRecord {
  readonly offset: string
  readonly timestamp: number
  /** Base64; null: the record has none. */
  readonly key: string | null
  readonly value: string | null
  readonly headers: readonly (readonly [name: string, value: string | null])[]
}

export interface StoredPartition {
  readonly replicas: readonly number[]
  readonly earliest: string
  readonly highWatermark: string
  readonly records: readonly StoredRecord[]
}

export interface StoredTopic {
  readonly name: string
  readonly topicId: string
  readonly configs: Readonly<Record<string, string>>
  readonly partitions: readonly StoredPartition[]
}

export interface StoredOffset {
  readonly topic: string
  readonly partition: number
  readonly committed: string
  readonly metadata: string
}

export interface Contents {
  readonly clusterId: string
  readonly topics: readonly StoredTopic[]
  readonly groups: Readonly<Record<string, readonly StoredOffset[]>>
}

/** `tm` may be the client of any version: only what the first one had is used. */
export async function readContents(tm: Tidemark): Promise<Contents> {
  const { clusterId } = await tm.admin.describeCluster()
  const names = (await tm.admin.listTopics()).filter(({ internal }) => !internal).map(({ name }) => name)
  const topics: StoredTopic[] = []
  for (const name of names.sort()) topics.push(await readTopic(tm, name))
  const groups: Record<string, readonly StoredOffset[]> = {}
  for (const { group } of await tm.admin.groups.list()) groups[group] = await readOffsets(tm, group)
  return { clusterId, topics, groups }
}

async function readTopic(tm: Tidemark, name: string): Promise<StoredTopic> {
  const { topicId, configs, partitions } = await tm.admin.describeTopic(name)
  const offsets = await tm.admin.offsets(name)
  const records = new Map(partitions.map(({ partition }) => [partition, [] as StoredRecord[]]))
  for await (const message of tm.consumer(name, { start: 'earliest', end: 'now' })) {
    records.get(message.partition)?.push({
      offset: String(message.offset),
      timestamp: message.timestamp,
      key: base64(message.rawKey),
      value: base64(message.raw),
      headers: [...message.headers].map(([header, value]) => [header, base64(value)]),
    })
  }
  return {
    name,
    topicId,
    configs,
    partitions: partitions.map(({ partition, replicas }) => {
      const found = offsets.find((entry) => entry.partition === partition)
      return {
        replicas: [...replicas].sort((a, b) => a - b),
        earliest: String(found?.earliest),
        highWatermark: String(found?.highWatermark),
        records: records.get(partition) ?? [],
      }
    }),
  }
}

async function readOffsets(tm: Tidemark, group: string): Promise<StoredOffset[]> {
  const { partitions } = await tm.admin.groups.describe(group)
  return partitions
    .map(({ topic, partition, committed, metadata }) => ({ topic, partition, committed: String(committed), metadata }))
    .sort((a, b) => a.topic.localeCompare(b.topic) || a.partition - b.partition)
}

function base64(bytes: Buffer | null): string | null {
  return bytes === null ? null : bytes.toString('base64')
}
