/** Previews, applies and undoes the reset of a group's offsets. */
import type { ResetOffsetsRequest, ResetPartitionResult } from '../../protocol/gen/tidemark/v1/groups.ts'
import { call, CallError, type Json } from './call.ts'
import { coordinatorOf } from './nodes.ts'

export type ResetResult = Json<ResetPartitionResult>
export type ResetTarget = Pick<Json<ResetOffsetsRequest>, 'position' | 'timestampMs' | 'shift'>

export interface ResetPreview {
  readonly partitions: readonly ResetResult[]
  readonly version: number | string | undefined
}

/** The committed offsets of a group, and its version. The commits of active members do not change the version. */
export async function fetchOffsets(group: string, signal: AbortSignal) {
  return call('Groups', 'fetchOffsets', { group }, { node: await coordinatorOf(group, signal), signal })
}

/** An empty `topic` selects all topics of the group. */
export async function previewReset(group: string, topic: string, target: ResetTarget, signal: AbortSignal): Promise<ResetPreview> {
  // The version is read first, so that it cannot include a change that the preview lacks.
  const { version } = await fetchOffsets(group, signal)
  const request = { group, ...(topic !== '' && { topics: [{ topic }] }), dryRun: true, ...target }
  const { partitions } = await call('Groups', 'resetOffsets', request, { node: await coordinatorOf(group, signal), signal })
  return { partitions, version }
}

/** Sets the previewed offsets. Rejects with `INVALID_UPDATE_VERSION` if the group has changed since the preview. */
export async function applyReset(group: string, { partitions, version }: ResetPreview): Promise<readonly ResetResult[]> {
  const offsets = { partitions: withoutErrors(partitions).map(({ topic, partition, offset }) => ({ topic, partition, offset })) }
  return (await call('Groups', 'resetOffsets', { group, offsets, asOfVersion: version }, { node: await coordinatorOf(group) })).partitions
}

/** Restores the offsets that a reset replaced, and deletes those that it created. */
export async function undoReset(group: string, results: readonly ResetResult[]): Promise<void> {
  const partitions = results.map(({ topic, partition, previousOffset: offset }) => ({ topic, partition, offset }))
  const node = await coordinatorOf(group)
  checkPartitions((await call('Groups', 'resetOffsets', { group, previous: { partitions } }, { node })).partitions)
}

export function withoutErrors(results: readonly ResetResult[]): ResetResult[] {
  return results.filter(({ error }) => !error)
}

/** Throws the first error among the results, with its partition. */
export function checkPartitions(results: readonly ResetResult[]): void {
  for (const { topic, partition, error } of results) if (error) throw new CallError(error.code, `${topic}-${partition}: ${error.message}`)
}
