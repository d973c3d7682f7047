/** The workers that lease messages for a node's AMQP and STOMP clients. Their ids name the run of that node, so that they can be fenced. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { isRunning } from '../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'

export function exchangeWorkerId({ nodes }: MetadataImage, nodeId: number, suffix: string): string {
  return `_amqp-${nodeId}-${nodes.get(nodeId)?.nodeEpoch}-${suffix}`
}

/** Whether the worker's node is fenced or has restarted. False for the worker of another protocol. */
export function isFencedWorker(image: MetadataImage, worker: string): boolean {
  const match = /^_amqp-(\d+)-(\d+)-/.exec(worker)
  return match !== null && !isRunning(image, { nodeId: Number(match[1]), nodeEpoch: Number(match[2]) })
}

/** Call it before leasing messages. The error is retriable, because this node's metadata may lag. */
export function checkNotFenced(image: MetadataImage, worker: string): void {
  if (isFencedWorker(image, worker)) throw new TidemarkError('BUSY', "the consumer's node is fenced")
}
