/** Has the leaders write the manifests of a restore point. That can take minutes, so a partition's next leader resumes where one has changed. */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PointPartition } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import { sleep } from '../../../protocol/retry.ts'
import { forEachInTurns } from '../../../runtime/turns.ts'
import type { ArchiveServices } from '../services.ts'
import { CUTS_PER_TURN, metadataChanged } from './point-cuts.ts'
import { EMPTY_REQUEST, partitionKey, type PointRequest, type SendStep, WRITE_TIMEOUT_MS } from './steps.ts'

/** The attempt fails after this many consecutive rounds in which no new leader was ready. */
const IDLE_ROUNDS_MAX = 10
const ROUND_BACKOFF_MS = 100

export interface PointWrites {
  readonly number: number
  readonly nodeIds: readonly number[]
  /** The offsets of the partitions, by `partitionKey`. Entries are removed as they are written. */
  readonly pending: Map<string, PointPartition>
}

/** Resolves with all partitions and their manifests. */
export async function writeManifests(
  { node: { runtime, view, catchUp }, stores }: ArchiveServices,
  send: SendStep,
  { number, nodeIds, pending }: PointWrites,
): Promise<PointPartition[]> {
  const written: PointPartition[] = []
  const accept = (one: PointPartition): void => {
    if (pending.delete(partitionKey(one))) written.push(one)
  }
  const run = async (nodeId: number, fields: Partial<PointRequest>): Promise<void> => {
    const { partitions } = await send(nodeId, { ...EMPTY_REQUEST, number, ...fields }, WRITE_TIMEOUT_MS)
    await forEachInTurns(runtime.timers, partitions, accept, CUTS_PER_TURN)
  }
  await Promise.all(nodeIds.map((nodeId) => run(nodeId, { step: 'write' })))
  for (const { startOffset: _, ...cut } of pending.values()) if (cut.endOffset === 0) accept(cut)
  for (let idleCount = 0; pending.size > 0;) {
    if (idleCount === IDLE_ROUNDS_MAX) throw new TidemarkError('UNAVAILABLE', `the new leaders of ${pending.size} partitions are not ready`)
    if (idleCount > 0) await sleep(idleCount * ROUND_BACKOFF_MS, runtime.timers, stores.signal)
    await catchUp.requireSync()
    const byLeader = Map.groupBy(
      pending.values(),
      ({ topicId, partition }) => topicById(view.image, topicId)?.partitions[partition]?.leader ?? -1,
    )
    if (byLeader.has(-1)) throw metadataChanged()
    const countBefore = pending.size
    await Promise.all([...byLeader].map(([nodeId, partitions]) => run(nodeId, { step: 'resume', partitions })))
    idleCount = pending.size < countBefore ? 0 : idleCount + 1
  }
  return written
}
