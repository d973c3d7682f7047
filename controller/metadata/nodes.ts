/** Cluster id assignment, node registration, heartbeats and producer id allocation. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isUuid } from '../../protocol/naming/ids.ts'
import { FEATURE_LEVEL_MIN } from '../../protocol/version.ts'
import { CORES_MAX, nodeCountFor } from './machines.ts'
import type { HeartbeatRequest, NodeIncarnation, RegisterNodeRequest, ResponseOf } from '../requests/requests.ts'
import type { Decision } from './decision.ts'
import { checkNodeLevel } from './feature-levels.ts'
import type { MetadataImage, NodeMetadata } from './image.ts'
import { checkMachineIds, removeSurplusNodes } from './machine-registration.ts'
import { heartbeatRecords, endPreviousIncarnation } from './node-states.ts'

/** The longest host name that DNS allows. */
const HOST_MAX_LENGTH = 253
const TEXT_MAX_LENGTH = 256
/** Maximum number of additional advertised addresses per node. */
const ALTERNATIVES_MAX = 8

const ROLES: readonly string[] = ['broker', 'controller']

/** Producer ids per block. Ids that a node has not used when it stops are wasted, which is negligible in a range of 2^53. */
export const PRODUCER_ID_BLOCK = 1000

/** Creates a new cluster's first record, which assigns the cluster id. */
export function assignClusterId(image: MetadataImage, clusterId: string): Decision<void> {
  if (image.clusterId !== '') return { records: [], response: undefined }
  if (image.version > 0)
    throw new TidemarkError('CORRUPT_LOG', `the metadata has ${image.version} batches, but none of them contains the cluster id`)
  return { records: [{ record: { $case: 'cluster', value: { clusterId, featureLevel: FEATURE_LEVEL_MIN } } }], response: undefined }
}

/**
 * Registers a node. It stays fenced until it has applied its own registration.
 *
 * - With the same data directory, the previous incarnation has ended, because two processes cannot lock one directory.
 * - With a different directory, the node has lost its replicas. They do not count as complete until they have been replicated again.
 * - An incarnation that registers again, after a lost response, keeps its epoch and changes nothing.
 *
 * Throws `DUPLICATE_NODE` while the process with the previous directory may be alive, `DATA_DIR_INVALID` if replacing that directory would
 * lose records or the node does not support the cluster's feature level, and `DATA_DIR_OUTDATED` if the directory is an outdated copy.
 */
export function registerNode(
  image: MetadataImage,
  request: RegisterNodeRequest,
  isAlive: (nodeId: number) => boolean,
): Decision<ResponseOf<'registerNode'>> {
  const { clusterId, cleanShutdownEpoch: _epoch, imageOf: _image, machineNodeCount: _count, ...registration } = request
  checkRegistration(request)
  checkCluster(image, clusterId)
  checkNodeLevel(image, registration)
  checkMachineIds(image, request)
  const before = image.nodes.get(registration.nodeId)
  // The same process has already registered, so this is a retry or a delayed duplicate. A new node epoch would fence that process.
  if (before?.incarnationId === registration.incarnationId)
    return { records: [], response: { clusterId: image.clusterId, nodeEpoch: before.nodeEpoch } }
  if (before !== undefined && isOutdatedDirectory(before, registration))
    throw new TidemarkError(
      'DATA_DIR_OUTDATED',
      `node ${before.nodeId} started with an outdated copy of data directory ${before.directoryId}: its start count is ${registration.starts}, but the cluster has already seen start ${before.starts}`,
    )
  if (before !== undefined && before.directoryId !== registration.directoryId && !before.fenced && isAlive(before.nodeId))
    throw new TidemarkError(
      'DUPLICATE_NODE',
      `node ${before.nodeId} is still alive with data directory ${before.directoryId}, so another process cannot register with ${registration.directoryId}`,
      { retryAfterMs: 500 },
    )
  const { alternatives, roles } = registration
  const node = { ...registration, alternatives: [...alternatives], roles: [...roles], nodeEpoch: image.version + 1 }
  return {
    records: [
      ...(before === undefined ? [] : endPreviousIncarnation(image, before, request)),
      ...removeSurplusNodes(image, request),
      { record: { $case: 'registerNode', value: node } },
    ],
    response: { clusterId: image.clusterId, nodeEpoch: node.nodeEpoch },
  }
}

/** Identifies one start of a data directory. */
export interface DirectoryStart {
  readonly directoryId: string
  /** The directory's start count, including this start. 0 if the node does not track it. */
  readonly starts: number
  readonly incarnationId: string
}

/**
 * Whether a data directory is an outdated copy, such as a backup, that lacks data its node has since acknowledged.
 *
 * On each start, a node durably increments a counter in the directory before reporting it. A new process whose count is not above the
 * registered count must therefore be using an older copy. A copy taken during the latest run has the current count and passes this check.
 * In that case partition leaders detect the missing records from the node's fetch offsets.
 */
export function isOutdatedDirectory(known: NodeMetadata, { directoryId, starts, incarnationId }: DirectoryStart): boolean {
  if (starts === 0 || directoryId !== known.directoryId) return false
  return starts < known.starts || (starts === known.starts && incarnationId !== known.incarnationId)
}

/** Decides a heartbeat. The caller determines whether the node may shut down, because that depends on the other nodes' progress. */
export function heartbeat(image: MetadataImage, request: HeartbeatRequest): Decision<void> {
  checkCluster(image, request.clusterId)
  const node = requireCurrentIncarnation(image, request.nodeId, request.nodeEpoch)
  // An older node may have been fenced when the level was raised.
  checkNodeLevel(image, node)
  return { records: heartbeatRecords(image, node, request), response: undefined }
}

/** Allocates a block of unused producer ids. */
export function allocateProducerIds(
  image: MetadataImage,
  { clusterId, nodeId, nodeEpoch }: NodeIncarnation,
): Decision<ResponseOf<'allocateProducerIds'>> {
  checkCluster(image, clusterId)
  requireCurrentIncarnation(image, nodeId, nodeEpoch)
  const firstProducerId = image.nextProducerId
  const nextProducerId = firstProducerId + PRODUCER_ID_BLOCK
  if (!Number.isSafeInteger(nextProducerId))
    throw new TidemarkError('LIMIT_EXCEEDED', `producer ids are exhausted: all ids below ${firstProducerId} have been allocated`)
  return {
    records: [{ record: { $case: 'producerIdBlock', value: { nodeId, firstProducerId, nextProducerId } } }],
    response: { firstProducerId, nextProducerId },
  }
}

/** Whether the request is from the current incarnation of a node of this cluster. */
export function isCurrentIncarnation(image: MetadataImage, { clusterId, nodeId, nodeEpoch }: NodeIncarnation): boolean {
  return (clusterId === '' || clusterId === image.clusterId) && image.nodes.get(nodeId)?.nodeEpoch === nodeEpoch
}

/** Returns the node. Throws `FENCED_NODE_EPOCH` unless `nodeEpoch` is its current epoch. */
export function requireCurrentIncarnation(image: MetadataImage, nodeId: number, nodeEpoch: number): NodeMetadata {
  const node = image.nodes.get(nodeId)
  if (node?.nodeEpoch === nodeEpoch) return node
  throw new TidemarkError(
    'FENCED_NODE_EPOCH',
    node === undefined
      ? `node ${nodeId} is not part of the cluster`
      : `node ${nodeId} is registered with epoch ${node.nodeEpoch}, not ${nodeEpoch}`,
  )
}

/** Throws `INCONSISTENT_CLUSTER_ID` if `clusterId` is neither empty nor this cluster's id. */
export function checkCluster(image: MetadataImage, clusterId: string): void {
  if (clusterId === '' || clusterId === image.clusterId) return
  throw new TidemarkError('INCONSISTENT_CLUSTER_ID', `the node belongs to cluster ${clusterId}, but this is cluster ${image.clusterId}`)
}

function checkRegistration(request: RegisterNodeRequest): void {
  const { nodeId, incarnationId, directoryId, host, port, alternatives, rack, version, roles, machineNodeCount = 1 } = request
  check(Number.isInteger(nodeId) && nodeId >= 0 && nodeId < 2 ** 31, `node id ${nodeId} must be an integer from 0 to 2147483647`)
  check(machineNodeCount >= 1 && machineNodeCount <= nodeCountFor(CORES_MAX), `a machine cannot run ${machineNodeCount} nodes`)
  check(isUuid(incarnationId), `incarnation id ${quote(incarnationId)} is not a valid id`)
  check(isUuid(directoryId), `directory id ${quote(directoryId)} is not a valid id`)
  check(host.length > 0 && host.length <= HOST_MAX_LENGTH, `host ${quote(host)} must have 1 to ${HOST_MAX_LENGTH} characters`)
  check(Number.isInteger(port) && port >= 1 && port <= 65_535, `port ${port} must be from 1 to 65535`)
  check(
    alternatives.length <= ALTERNATIVES_MAX && alternatives.every((address) => address.length <= TEXT_MAX_LENGTH),
    `a node has at most ${ALTERNATIVES_MAX} other addresses of at most ${TEXT_MAX_LENGTH} characters`,
  )
  check(rack.length <= TEXT_MAX_LENGTH, `rack ${quote(rack)} has more than ${TEXT_MAX_LENGTH} characters`)
  check(version.length <= TEXT_MAX_LENGTH, `version ${quote(version)} has more than ${TEXT_MAX_LENGTH} characters`)
  check(
    roles.length > 0 && new Set(roles).size === roles.length && roles.every((role) => ROLES.includes(role)),
    `roles ${quote(roles.join(', '))} must be broker, controller or both`,
  )
}

function check(isValid: boolean, problem: string): void {
  if (!isValid) throw new TidemarkError('INVALID_REQUEST', problem)
}

function quote(text: string): string {
  return JSON.stringify(text.length > 80 ? `${text.slice(0, 80)}…` : text)
}
