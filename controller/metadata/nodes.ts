/** The cluster itself, its nodes, and the producer ids that nodes hand out. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isUuid } from '../../protocol/ids.ts'
import type { HeartbeatRequest, NodeRun, ProducerIdBlock, RegisterNodeRequest, RegisterNodeResponse } from '../requests.ts'
import type { Decision } from './decision.ts'
import { BASE_FEATURE_LEVEL, checkNodeLevel } from './feature-levels.ts'
import type { MetadataImage, NodeMetadata } from './image.ts'
import { heartbeatRecords, replaceRun } from './node-states.ts'

/** The longest host name that DNS allows. */
const HOST_MAX_LENGTH = 253
const TEXT_MAX_LENGTH = 256
/** Addresses by which a node may be reached besides its own. */
const ALTERNATIVES_MAX = 8

const ROLES: readonly string[] = ['broker', 'controller']

/** Ids in a block. Those that a node has not used when it stops are lost, of 2^53 that there are. */
export const PRODUCER_ID_BLOCK = 1000

/** The first record of a cluster's life. */
export function nameCluster(image: MetadataImage, clusterId: string): Decision<void> {
  if (image.clusterId !== '') return { records: [], response: undefined }
  if (image.version > 0)
    throw new TidemarkError('CORRUPT_LOG', `the metadata has ${image.version} batches, and none of them names the cluster`)
  return { records: [{ record: { $case: 'cluster', value: { clusterId, featureLevel: BASE_FEATURE_LEVEL } } }], response: undefined }
}

/**
 * A node came up. It stays fenced until it has applied its own registration.
 *
 * - With the data directory that the node had, it is the node: two processes cannot hold one directory, so the earlier run is over.
 * - With another directory, it is the node with another disk. Its replicas are not there, and do not count as complete before they are
 *   fetched again.
 * - A run that registers again, after a lost answer, keeps its epoch and changes nothing.
 *
 * Throws `DUPLICATE_NODE` while the process with the former disk may be alive, `DATA_DIR_INVALID` when records would be lost with that
 * disk or the node does not support the cluster's feature level, and `DATA_DIR_OUTDATED` when the directory is an older image of itself.
 */
export function registerNode(
  image: MetadataImage,
  request: RegisterNodeRequest,
  isAlive: (nodeId: number) => boolean,
): Decision<RegisterNodeResponse> {
  const { clusterId, cleanShutdownEpoch: _epoch, imageOf: _image, ...registration } = request
  checkRegistration(request)
  checkCluster(image, clusterId)
  checkNodeLevel(image, registration)
  const before = image.nodes.get(registration.nodeId)
  // The answer was lost, or the request arrives late. A new epoch would end the run that asks.
  if (before?.incarnationId === registration.incarnationId)
    return { records: [], response: { clusterId: image.clusterId, nodeEpoch: before.nodeEpoch } }
  if (before !== undefined && isOlderDisk(before, registration))
    throw new TidemarkError(
      'DATA_DIR_OUTDATED',
      `node ${before.nodeId} comes with the data directory ${before.directoryId} as it was at start ${registration.starts}; start ${before.starts} of it is known`,
    )
  if (before !== undefined && before.directoryId !== registration.directoryId && !before.fenced && isAlive(before.nodeId))
    throw new TidemarkError(
      'DUPLICATE_NODE',
      `node ${before.nodeId} is alive with the data directory ${before.directoryId}, and another comes with ${registration.directoryId}`,
      { retryAfterMs: 500 },
    )
  const { alternatives, roles } = registration
  const node = { ...registration, alternatives: [...alternatives], roles: [...roles], nodeEpoch: image.version + 1 }
  return {
    records: [...(before === undefined ? [] : replaceRun(image, before, request)), { record: { $case: 'registerNode', value: node } }],
    response: { clusterId: image.clusterId, nodeEpoch: node.nodeEpoch },
  }
}

/** One start of a data directory. */
export interface DiskRun {
  readonly directoryId: string
  /** How often the directory was started, this time included; 0: the node does not count. */
  readonly starts: number
  readonly incarnationId: string
}

/**
 * Whether a disk is an earlier image of itself, such as a backup, and has forgotten what its node promised since.
 *
 * A directory counts its starts, durably, before its node says so. One that comes again and was started no more often than is known of it
 * is not the directory of which that is known. An image of the present run passes, because it has counted all starts. Its leader finds out
 * what it lacks, by what it fetches.
 */
export function isOlderDisk(known: NodeMetadata, { directoryId, starts, incarnationId }: DiskRun): boolean {
  if (starts === 0 || directoryId !== known.directoryId) return false
  return starts < known.starts || (starts === known.starts && incarnationId !== known.incarnationId)
}

/** A heartbeat. Whether the node may shut down is for the caller to say, which knows how far the other nodes are. */
export function heartbeat(image: MetadataImage, request: HeartbeatRequest): Decision<void> {
  checkCluster(image, request.clusterId)
  const node = existingRun(image, request.nodeId, request.nodeEpoch)
  return { records: heartbeatRecords(image, node, request), response: undefined }
}

/** Producer ids that no node had before. */
export function allocateProducerIds(image: MetadataImage, { clusterId, nodeId, nodeEpoch }: NodeRun): Decision<ProducerIdBlock> {
  checkCluster(image, clusterId)
  existingRun(image, nodeId, nodeEpoch)
  const firstProducerId = image.nextProducerId
  const nextProducerId = firstProducerId + PRODUCER_ID_BLOCK
  if (!Number.isSafeInteger(nextProducerId))
    throw new TidemarkError('LIMIT_EXCEEDED', `all producer ids below ${firstProducerId} are taken, there are no more`)
  return {
    records: [{ record: { $case: 'producerIdBlock', value: { nodeId, firstProducerId, nextProducerId } } }],
    response: { firstProducerId, nextProducerId },
  }
}

/** Whether the heartbeat is of a present run of a node of this cluster. */
export function isOfRun(image: MetadataImage, { clusterId, nodeId, nodeEpoch }: NodeRun): boolean {
  return (clusterId === '' || clusterId === image.clusterId) && image.nodes.get(nodeId)?.nodeEpoch === nodeEpoch
}

/** The node, in the run `nodeEpoch`. Throws `FENCED_NODE_EPOCH` when it is not its present run. */
export function existingRun(image: MetadataImage, nodeId: number, nodeEpoch: number): NodeMetadata {
  const node = image.nodes.get(nodeId)
  if (node?.nodeEpoch === nodeEpoch) return node
  throw new TidemarkError(
    'FENCED_NODE_EPOCH',
    node === undefined
      ? `node ${nodeId} is not part of the cluster`
      : `node ${nodeId} is registered with epoch ${node.nodeEpoch}, not ${nodeEpoch}`,
  )
}

/** Throws `INCONSISTENT_CLUSTER_ID`. */
export function checkCluster(image: MetadataImage, clusterId: string): void {
  if (clusterId === '' || clusterId === image.clusterId) return
  throw new TidemarkError('INCONSISTENT_CLUSTER_ID', `the node belongs to cluster ${clusterId}, and this is cluster ${image.clusterId}`)
}

function checkRegistration(request: RegisterNodeRequest): void {
  const { nodeId, incarnationId, directoryId, host, port, alternatives, rack, version, roles } = request
  check(Number.isInteger(nodeId) && nodeId >= 0 && nodeId < 2 ** 31, `node id ${nodeId} is not a whole number from 0 to 2147483647`)
  check(isUuid(incarnationId), `incarnation id ${quote(incarnationId)} is not an id`)
  check(isUuid(directoryId), `directory id ${quote(directoryId)} is not an id`)
  check(host.length > 0 && host.length <= HOST_MAX_LENGTH, `host ${quote(host)} does not have 1 to ${HOST_MAX_LENGTH} characters`)
  check(Number.isInteger(port) && port >= 1 && port <= 65_535, `port ${port} is not from 1 to 65535`)
  check(
    alternatives.length <= ALTERNATIVES_MAX && alternatives.every((address) => address.length <= TEXT_MAX_LENGTH),
    `a node has at most ${ALTERNATIVES_MAX} other addresses of at most ${TEXT_MAX_LENGTH} characters`,
  )
  check(rack.length <= TEXT_MAX_LENGTH, `rack ${quote(rack)} has more than ${TEXT_MAX_LENGTH} characters`)
  check(version.length <= TEXT_MAX_LENGTH, `version ${quote(version)} has more than ${TEXT_MAX_LENGTH} characters`)
  check(
    roles.length > 0 && new Set(roles).size === roles.length && roles.every((role) => ROLES.includes(role)),
    `roles ${quote(roles.join(', '))} are not broker, controller or both`,
  )
}

function check(isRight: boolean, problem: string): void {
  if (!isRight) throw new TidemarkError('INVALID_REQUEST', problem)
}

function quote(text: string): string {
  return JSON.stringify(text.length > 80 ? `${text.slice(0, 80)}…` : text)
}
