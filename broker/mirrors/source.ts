/** What a mirror reads from its source. `transport/kafka/source/` implements it. Results for partitions are in request order. */
import type { Acl, Quota } from '../../controller/metadata/access.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MirrorSource } from '../../protocol/gen/tidemark/v1/mirror_types.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import type { Runtime } from '../../runtime/runtime.ts'

export type { MirrorSource }

export interface SourceOptions {
  readonly runtime: Pick<Runtime, 'timers' | 'random'>
  readonly source: MirrorSource
  /** If set, a connection to a broker of another cluster fails. */
  readonly clusterId: string | undefined
}

/** Creates a client, which connects on demand. */
export type OpenSource = (options: SourceOptions) => Promise<Source>

export interface Source {
  /** Also refreshes the addresses of the brokers. Internal topics are omitted. */
  describe(): Promise<SourceCluster>
  /** Opens a connection that the caller must close. It never reconnects, so all its responses come from one process. */
  connect(brokerId: number): Promise<SourceBroker>
  /** Returns a shared connection for requests that do not wait. */
  broker(brokerId: number): Promise<Omit<SourceBroker, 'close'>>
  settings(topics: readonly string[]): Promise<Map<string, SourceSettings>>
  acls(): Promise<Acl[]>
  quotas(): Promise<Quota[]>
  /** The users that have SCRAM credentials. */
  users(): Promise<string[]>
  /** Closes all connections, and rejects their requests. */
  close(): void
}

export interface SourceBroker {
  offsets(partitions: readonly SourcePartition[], which: 'start' | 'stable' | 'end'): Promise<SourceOffset[]>
  /** The end offset of each earlier leader epoch, or -1 if it is unknown. */
  epochEnds(partitions: readonly (SourcePartition & { readonly earlierEpoch: number })[]): Promise<SourceOffset[]>
  /** Reads up to the high watermark, including markers and aborted records. */
  fetch(partitions: readonly (SourcePartition & { readonly offset: number })[], limits: FetchLimits): Promise<SourceFetch>
  sizes(partitions: readonly TopicPartition[]): Promise<(number | undefined)[]>
  /** The groups that the broker coordinates. */
  groups(): Promise<{ readonly group: string; readonly protocol: string }[]>
  groupOffsets(group: string, requireStable: boolean): Promise<GroupOffset[]>
  /** The first unfinished offsets of a share group, which is a queue in tidemark. */
  queueOffsets(group: string): Promise<(SourceOffset & TopicPartition)[]>
  /** Any broker can respond, because it authorizes a request before it checks whether it is the coordinator. */
  isGroupDenied(group: string): Promise<boolean>
  close(): void
}

export interface SourceCluster {
  readonly clusterId: string
  readonly brokers: readonly number[]
  readonly topics: ReadonlyMap<string, SourceTopic>
}

export interface SourceTopic {
  readonly name: string
  /** Empty before Kafka 2.8. */
  readonly topicId: string
  readonly partitions: readonly SourcePartition[]
}

export interface SourcePartition extends TopicPartition {
  readonly topicId: string
  /** -1 if there is no leader. */
  readonly leader: number
  /** The leader epoch, or -1 if it is unknown. A request fails unless it is current. */
  readonly epoch: number
}

interface Result {
  /** The name of the source's error. The other fields are then meaningless. */
  readonly error: string | undefined
}

export interface SourceOffset extends Result {
  readonly offset: number
}

export interface GroupOffset extends SourceOffset, TopicPartition {
  readonly metadata: string
}

export interface SourceSettings extends Result {
  /** The effective values, in tidemark's format. */
  readonly values: Readonly<Record<string, string>>
}

export interface FetchLimits {
  readonly maxBytes: number
  readonly maxWaitMs: number
  /** Reads only up to the last stable offset, and lists the aborted transactions. */
  readonly isReadCommitted?: boolean
}

export interface FetchedPartition extends Result {
  readonly startOffset: number
  readonly endOffset: number
  /** The last stable offset, or -1 if it is unknown. */
  readonly stableOffset?: number
  /** The last batch can be incomplete. */
  readonly records: Buffer
  /** Set with `isReadCommitted`. The producer ids are those of the source. */
  readonly aborted?: readonly { readonly producerId: number; readonly firstOffset: number }[]
}

export interface SourceFetch {
  /** How long to wait before the next fetch. If the source's quota is the cause, `partitions` can be empty. */
  readonly throttleMs: number
  readonly partitions: readonly FetchedPartition[]
}

export function sourceError(message: string): TidemarkError {
  return new TidemarkError('MIRROR_SOURCE_FAILED', message, { outcome: 'failed' })
}

/** Throws if topics are absent from the source's metadata for another reason than their deletion. */
export async function checkNotHidden(source: Source, cluster: SourceCluster, topics: readonly string[]): Promise<void> {
  for (const [topic, { error }] of await source.settings(topics.filter((name) => !cluster.topics.has(name))))
    if (error !== 'UNKNOWN_TOPIC')
      throw sourceError(`the source does not list topic ${topic} for the mirror's user; grant it read and describe-configs on the topic`)
}

/** Sends one request to each leader, and returns the results by partition. */
export async function atLeaders<Value>(
  source: Source,
  partitions: readonly SourcePartition[],
  request: (broker: Omit<SourceBroker, 'close'>, led: readonly SourcePartition[]) => Promise<readonly Value[]>,
): Promise<Map<SourcePartition, Value>> {
  const responses = [...Map.groupBy(partitions, ({ leader }) => leader)].map(async ([leader, led]) => {
    if (leader < 0) throw sourceError(`${led[0]?.topic}-${led[0]?.partition} has no leader at the source`)
    return (await request(await source.broker(leader), led)).map((value, at) => [led[at] as SourcePartition, value] as const)
  })
  return new Map((await Promise.all(responses)).flat())
}

/** Throws unless the offset of every partition is known. */
export async function readOffsets(
  source: Source,
  partitions: readonly SourcePartition[],
  which: 'start' | 'stable' | 'end',
): Promise<(partition: SourcePartition) => number> {
  const results = await atLeaders(source, partitions, (broker, led) => broker.offsets(led, which))
  for (const [{ topic, partition }, { error }] of results)
    if (error !== undefined) throw sourceError(`cannot read the offsets of ${topic}-${partition}: the source returned ${error}`)
  return (partition) => (results.get(partition) as SourceOffset).offset
}
