/**
 * Checks the errors of operations and clients. An error is allowed only if an outage longer than the deadline, or a client's stale state,
 * explains it.
 */
import type { ErrorCode } from '../../protocol/errors.ts'
import type { Anomaly } from './anomalies.ts'
import type { Entry, KafkaLibrary } from './history.ts'

/** Errors allowed for a send of the tidemark producer, which retries every failure until its deadline. */
const OF_SENDS: readonly ErrorCode[] = ['DELIVERY_TIMED_OUT', 'REQUEST_TIMED_OUT', 'UNAVAILABLE', 'BUFFER_FULL', 'CLOSED', 'CANCELLED']
/** Additional error allowed for a non-idempotent producer, which does not retry a batch that may already have been written. */
const WITHOUT_SEQUENCES: ErrorCode = 'NOT_ENOUGH_REPLICAS_AFTER_APPEND'
/**
 * Errors allowed for a send of a Kafka producer, which fails with its last error when it exhausts its retries. The coordinator errors come
 * from an idempotent producer's request for a producer id.
 */
const OF_KAFKA_SENDS: readonly ErrorCode[] = [
  'UNAVAILABLE',
  'REQUEST_TIMED_OUT',
  'NOT_LEADER',
  'LEADER_NOT_AVAILABLE',
  'NOT_ENOUGH_REPLICAS',
  'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
  'COORDINATOR_NOT_AVAILABLE',
  'COORDINATOR_LOAD_IN_PROGRESS',
]
/** Errors allowed for Kafka consumers, from fetches and from the group protocol. */
const OF_KAFKA_CONSUMERS: readonly ErrorCode[] = [
  'UNAVAILABLE',
  'REQUEST_TIMED_OUT',
  'NOT_LEADER',
  'LEADER_NOT_AVAILABLE',
  'OFFSET_NOT_AVAILABLE',
  'NOT_COORDINATOR',
  'COORDINATOR_NOT_AVAILABLE',
  'COORDINATOR_LOAD_IN_PROGRESS',
  'REBALANCE_IN_PROGRESS',
  'ILLEGAL_GENERATION',
  'UNKNOWN_MEMBER_ID',
]
/**
 * @platformatic/kafka repeats ListOffsets with the same leader epoch, and refreshes its metadata only once. Two elections during that call
 * end its stream with the first error. It does not refresh its metadata after the second, which a node returns until it learns of an
 * election. Both are allowed until `STALE_EPOCH_MS` after the cluster has recovered.
 */
const STALE_EPOCHS: readonly string[] = ['FENCED_LEADER_EPOCH', 'UNKNOWN_LEADER_EPOCH'] satisfies ErrorCode[]
const STALE_EPOCH_MS = 15_000
/**
 * Errors allowed for commits, jobs and topic changes alike: a call fails with its last error if a node is unresponsive or shutting down.
 */
const OF_CALLS: readonly ErrorCode[] = ['REQUEST_TIMED_OUT', 'UNAVAILABLE', 'SHUTTING_DOWN', 'CLOSED', 'CANCELLED']
/**
 * Errors allowed for an offset commit. The coordinator may move or have too few replicas, and the member may lose its partition or its
 * membership.
 */
const OF_COMMITS: readonly ErrorCode[] = [
  ...OF_CALLS,
  'NOT_COORDINATOR',
  'COORDINATOR_NOT_AVAILABLE',
  'COORDINATOR_LOAD_IN_PROGRESS',
  'NOT_ENOUGH_REPLICAS',
  'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
  'STALE_MEMBER_EPOCH',
  'UNKNOWN_MEMBER_ID',
]
/** Errors allowed for acknowledging or retrying a job. The worker's lease may expire while no node is reachable. */
const OF_JOBS: readonly ErrorCode[] = [...OF_CALLS, 'INVALID_RECORD_STATE']
/** Additional errors allowed for commits and for Kafka clients while a disk is full. */
const OF_FULL_DISKS: readonly ErrorCode[] = ['DISK_FULL', 'STORAGE_FAILED']
/**
 * Errors allowed for each kind of topic change. The test client changes topics without checking whether they exist, and a topic with three
 * replicas cannot be created while a node is down.
 */
const OF_CHANGES = {
  create: [...OF_CALLS, 'NOT_CONTROLLER', 'TOPIC_ALREADY_EXISTS', 'INVALID_REPLICATION_FACTOR'],
  alter: [...OF_CALLS, 'NOT_CONTROLLER', 'UNKNOWN_TOPIC'],
  delete: [...OF_CALLS, 'NOT_CONTROLLER', 'UNKNOWN_TOPIC'],
} as const satisfies Readonly<Record<string, readonly ErrorCode[]>>

export function checkErrors(history: readonly Entry[]): Anomaly[] {
  const anomalies: Anomaly[] = []
  /** Non-idempotent producers. */
  const withoutSequences = new Set<string>()
  const ofKafka = new Map<string, KafkaLibrary>()
  const verbs = new Map<string, keyof typeof OF_CHANGES>()
  let isDiskFull = false
  let staleUntil = Number.NEGATIVE_INFINITY
  const expect = (what: string, error: string, codes: readonly string[]): void => {
    if (!codes.includes(error)) anomalies.push({ kind: 'wrong-error', what: `${what} ended with ${error}` })
  }
  for (const entry of history) {
    const { process } = entry
    if (entry.op === 'start' && entry.role === 'producer' && !entry.idempotent) withoutSequences.add(process)
    if (entry.op === 'start' && 'library' in entry && entry.library !== undefined) ofKafka.set(process, entry.library)
    if (entry.op === 'fault') staleUntil = Number.POSITIVE_INFINITY
    if (entry.op === 'whole') staleUntil = Math.min(staleUntil, entry.t + STALE_EPOCH_MS)
    if (entry.op === 'break' && STALE_EPOCHS.includes(entry.error) && ofKafka.get(process) === 'platformatic' && entry.t < staleUntil)
      continue
    if (entry.op === 'break') expect(`${process}`, entry.error, isDiskFull ? [...OF_KAFKA_CONSUMERS, ...OF_FULL_DISKS] : OF_KAFKA_CONSUMERS)
    if (entry.op === 'die') anomalies.push({ kind: 'wrong-error', what: `${process} ended with ${entry.error}` })
    if (entry.op === 'change' && entry.type === 'invoke') verbs.set(`${process} ${entry.id}`, entry.verb)
    if (entry.op === 'fault' && entry.kind === 'disk-full') isDiskFull = true
    if (entry.op === 'whole') isDiskFull = false
    if (!('type' in entry) || (entry.type !== 'fail' && entry.type !== 'info')) continue
    const { error } = entry
    if (ofKafka.has(process)) {
      const codes = entry.op === 'commit' ? OF_KAFKA_CONSUMERS : OF_KAFKA_SENDS
      expect(`${entry.op} of ${process}`, error, isDiskFull ? [...codes, ...OF_FULL_DISKS] : codes)
    } else if (entry.op === 'job') expect(`job ${entry.id} of ${process}`, error, OF_JOBS)
    else if (entry.op === 'fill') expect(`a send of ${process}`, error, OF_SENDS)
    else if (entry.op === 'commit')
      expect(`commit ${entry.id} of ${process}`, error, isDiskFull ? [...OF_COMMITS, ...OF_FULL_DISKS] : OF_COMMITS)
    else if (entry.op === 'change') {
      const verb = verbs.get(`${process} ${entry.id}`) ?? 'create'
      expect(`${verb} ${entry.id} of ${process}`, error, OF_CHANGES[verb])
    } else
      expect(`${entry.op} ${entry.id} of ${process}`, error, withoutSequences.has(process) ? [...OF_SENDS, WITHOUT_SEQUENCES] : OF_SENDS)
  }
  return anomalies
}
