/** A probe requests the metadata and the offsets of a table's topic, to verify that the table is current. */
import type { PartitionOffset } from '../../protocol/gen/tidemark/v1/log.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { EARLIEST, LATEST, listOffsets, listPartitionOffsets } from '../consumer/positions.ts'

export interface PartitionEnd extends Pick<PartitionOffset, 'gaps' | 'tombstones' | 'leaderEpoch'> {
  /** The last stable offset. */
  readonly offset: number
  /** Set if an open transaction holds back acknowledged records: the offset at which they end, and the monotonic time since when. */
  readonly heldBack: { readonly endOffset: number; readonly sinceMs: number } | undefined
}

/** The state of a topic, as requested at the monotonic time `atMs`. The offsets are indexed by partition. */
export interface Probe {
  readonly atMs: number
  /** The same moment on the wall clock. */
  readonly wallClockMs: number
  readonly info: TopicInfo
  readonly starts: readonly number[]
  readonly ends: readonly PartitionEnd[]
}

export async function probeTopic(client: ClusterClient, topic: string, signal: AbortSignal, previous?: Probe): Promise<Probe> {
  const [atMs, wallClockMs] = [client.runtime.clock.monotonic(), client.runtime.clock.now()]
  const info = await untilAborted(client.refresh(topic), signal)
  const partitions = info.partitions.map((_, partition) => ({ topic, partition }))
  const [earliest, latest] = await Promise.all([
    listOffsets(client, partitions, EARLIEST, signal),
    listPartitionOffsets(client, partitions, LATEST, signal),
  ])
  const ends = latest.map((result, partition) => endOf(result, atMs, previous?.ends[partition]))
  return { atMs, wallClockMs, info, starts: earliest.map((offset) => offset ?? 0), ends }
}

/** Every record that was acknowledged before the returned monotonic time is below the probe's end offsets. */
export function completeAsOf({ atMs, ends }: Probe): number {
  return ends.reduce((earliestMs, { heldBack }) => Math.min(earliestMs, heldBack?.sinceMs ?? atMs), atMs)
}

function endOf(result: PartitionOffset, atMs: number, previous?: PartitionEnd): PartitionEnd {
  const { offset, highWatermark = offset, heldBackMs } = result
  if (highWatermark === offset || heldBackMs === 0) return { ...result, heldBack: undefined }
  // A node that has restarted may report too little time. The earlier probes then give a better bound.
  const knownSinceMs = previous?.offset === offset ? previous.heldBack?.sinceMs : undefined
  return { ...result, heldBack: { endOffset: highWatermark, sinceMs: Math.min(knownSinceMs ?? atMs, atMs - (heldBackMs ?? 0)) } }
}
