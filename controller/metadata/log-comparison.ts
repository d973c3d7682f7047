/**
 * Chooses the leader of a partition whose ISR is empty, from the logs that its replicas report. Pure.
 *
 * Every eligible leader replica (ELR) had all committed records when it left the ISR. One that has restarted since may have lost some to
 * disk damage without noticing, because a corrupt last write looks like a torn one. If it led, the intact replicas would truncate their logs
 * to match it. A damaged log is a prefix of an intact one, so the greater of two eligible logs is complete unless both disks are damaged.
 */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { LogReport } from '../requests/requests.ts'
import type { MetadataImage, PartitionMetadata } from './image.ts'
import { topicById } from './lookup.ts'
import { changePartition, type NodeStates, nodeStates } from './partition-change.ts'

/** The current reports of one partition's replicas. */
export interface ReportedLogs {
  /** Keyed by node id. */
  readonly reports: ReadonlyMap<number, LogReport>
  /** True once an eligible replica has waited for the other replicas for `recovery_wait`. */
  readonly isWaitOver: boolean
}

export type ReportedLogsOf = (topicId: string, partition: number, state: PartitionMetadata) => ReportedLogs

interface Candidate extends LogReport {
  readonly nodeId: number
}

/** Removes the damaged replicas that a node reports from the ELR, unless no other replica has all committed records. */
export function removeDamaged(image: MetadataImage, nodeId: number, reports: readonly LogReport[]): MetadataRecord[] {
  const nodes = nodeStates(image)
  return reports.flatMap(({ topicId, partition, leaderEpoch, isDamaged }) => {
    const topic = topicById(image, topicId)
    const state = topic?.partitions[partition]
    if (!isDamaged || topic === undefined || state?.leaderEpoch !== leaderEpoch || !state.elr.includes(nodeId)) return []
    if (state.isr.length + state.elr.length === 1) return []
    return changePartition(topic, partition, { distrusted: [nodeId] }, nodes) ?? []
  })
}

/** Elects a leader for each of the partitions that has none and for which enough replicas have reported. */
export function electByComparison(image: MetadataImage, partitions: readonly LogReport[], logsOf: ReportedLogsOf): MetadataRecord[] {
  const nodes = nodeStates(image)
  return partitions.flatMap(({ topicId, partition }) => {
    const topic = topicById(image, topicId)
    const state = topic?.partitions[partition]
    if (topic === undefined || state?.leader !== -1) return []
    const logs = logsOf(topicId, partition, state)
    const candidates = candidatesOf(state, logs, nodes)
    const intact = candidates.filter(({ nodeId, isDamaged }) => state.elr.includes(nodeId) && !isDamaged)
    const isVerified =
      candidates.length === state.replicas.length || diskCount(intact, nodes) >= 2 || intact.some(({ wasInSync }) => wasInSync)
    if (!isVerified && !(intact.length > 0 && logs.isWaitOver)) return []
    const isUnverified = !isVerified || intact.length === 0
    return changePartition(topic, partition, { chosen: chooseLeader(state, logs, nodes), isUnverified }, nodes) ?? []
  })
}

/** Returns the live replica with the best log, or undefined if the reports do not show one. */
export function chooseLeader(state: PartitionMetadata, logs: ReportedLogs, nodes: NodeStates): number | undefined {
  const candidates = candidatesOf(state, logs, nodes).sort(
    (a, b) => compareLogs(b, a) || Number(nodes.hasRoom(b.nodeId)) - Number(nodes.hasRoom(a.nodeId)),
  )
  const eligible = candidates.filter(({ nodeId }) => state.elr.includes(nodeId))
  const [best] = eligible
  // A live replica that has not reported may be better than those that have.
  if (best === undefined) return candidates.length < state.replicas.filter(nodes.mayLead).length ? undefined : candidates[0]?.nodeId
  // A log that cannot be opened is left for an operator to repair. Under another leader it would be discarded.
  if (diskCount(eligible, nodes) >= 2 || best.wasInSync || best.log === undefined) return best.nodeId
  // No second eligible log confirms this one, but a replica outside the ELR may have the records that it has lost.
  return (candidates.find((other) => continues(other, best)) ?? best).nodeId
}

/** The nodes of a machine share a disk, so their logs do not confirm each other. */
function diskCount(candidates: readonly Candidate[], { machineOf }: NodeStates): number {
  return new Set(candidates.map(({ nodeId }) => machineOf(nodeId))).size
}

/** The replicas that have reported and may lead, in replica order. */
function candidatesOf({ replicas }: PartitionMetadata, { reports }: ReportedLogs, { mayLead }: NodeStates): Candidate[] {
  return replicas.flatMap((nodeId) => {
    const report = reports.get(nodeId)
    return report === undefined || !mayLead(nodeId) ? [] : [{ ...report, nodeId }]
  })
}

/** Orders logs by their last leader epoch, then by their end offset. A log that cannot be opened comes first. */
function compareLogs({ log: a }: LogReport, { log: b }: LogReport): number {
  const [lastOfA, lastOfB] = [a?.epochs.at(-1), b?.epochs.at(-1)]
  // A log whose records have all been deleted has no epoch.
  const byEpoch = lastOfA === undefined || lastOfB === undefined ? 0 : lastOfA.epoch - lastOfB.epoch
  return byEpoch || (a?.endOffset ?? -1) - (b?.endOffset ?? -1)
}

/**
 * Whether one log has all records of another, and more. A greater last epoch does not prove that for a replica outside the ELR: its last
 * records may come from a short-lived leader, and a later leader may have committed older records at the same offsets.
 */
function continues({ log: longer }: LogReport, { log: shorter, isDamaged }: LogReport): boolean {
  if (longer === undefined || shorter === undefined) return false
  // A lower start offset would bring back deleted records.
  if (longer.endOffset <= shorter.endOffset || longer.startOffset < shorter.startOffset) return false
  const last = shorter.epochs.at(-1)
  if (last === undefined) return true
  // A report lists only the newest epochs, and none from before its start offset. If a log ends before all of them, it cannot be compared.
  // It has no better alternative if it is damaged, and no records to lose if it ends where the longer log has deleted committed records.
  if (last.epoch < (longer.epochs[0]?.epoch ?? -1)) return isDamaged || shorter.endOffset <= longer.startOffset
  return longer.epochs.some(({ epoch, endOffset }) => epoch === last.epoch && endOffset >= shorter.endOffset)
}
