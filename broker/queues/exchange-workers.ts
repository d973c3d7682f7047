/** The workers that lease messages for a node's AMQP and STOMP clients. An id has the node's run and the metadata version of its creation. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { consumersOf, isRunning } from '../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'

/** How long after receiving a reservation a node may deliver its messages. It then releases the rest. */
export const RESERVATION_MS = 50

/** Followed by the reason of the dead letter. Such a worker belongs to no node, and holds a message until its dead letter is written. */
export const DEAD_LETTER_HOLDER_PREFIX = '_amqp-dead-'

export function isExchangeWorker(worker: string): boolean {
  return worker.startsWith('_amqp-')
}

export function isDeadLetterHolder(worker: string): boolean {
  return worker.startsWith(DEAD_LETTER_HOLDER_PREFIX) && /^[\w-]{1,32}$/.test(worker)
}

/** The number of the queue's consumers on the worker's node. */
export function consumerCountOf(image: MetadataImage, resource: string, worker: string): number {
  const nodeId = Number(worker.split('-', 2)[1])
  return consumersOf(image, resource).filter(({ node }) => node?.nodeId === nodeId).length
}

export function exchangeWorkerId({ nodes, version }: MetadataImage, nodeId: number, unique: string): string {
  return `_amqp-${nodeId}-${nodes.get(nodeId)?.nodeEpoch}-${unique}-${version}`
}

/**
 * Whether the worker's node has lost its sessions since the id was created: it was fenced, restarted, or demoted for a broken link. False
 * for the worker of another protocol.
 */
export function isFencedWorker(image: MetadataImage, worker: string): boolean {
  const match = /^_amqp-(\d+)-(\d+)-\w+(?:-(\d+))?$/.exec(worker)
  if (match === null) return false
  const [nodeId, nodeEpoch, version] = [Number(match[1]), Number(match[2]), Number(match[3] ?? 0)]
  const node = image.nodes.get(nodeId)
  const lostVersion = node?.degradation?.cause === 'broken-link' ? node.changedVersion : node?.fencedVersion
  return !isRunning(image, { nodeId, nodeEpoch }) || version < (lostVersion ?? 0)
}

/** Call it before leasing messages. The error is retriable, because this node's metadata may lag. */
export function checkNotFenced(image: MetadataImage, worker: string): void {
  if (isFencedWorker(image, worker)) throw new TidemarkError('BUSY', "the consumer's node is fenced")
}
