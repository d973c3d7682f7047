/**
 * Keeps a lost broker in the metadata of @platformatic/kafka for about as long as Kafka would.
 *
 * That client forgets its group coordinator after a failed connection, but not if the coordinator is missing from the broker list. tidemark
 * removes a crashed node before the next heartbeat, so the consumer could not commit until that node returned. Other clients get only live
 * brokers, because some abandon their requests to a frozen node when it leaves the list.
 */
import type { NodeMetadata } from '../../../../controller/metadata/image.ts'
import type { KafkaCall } from '../call.ts'

const LISTED_MS = 10_000

/** The Metadata version that @platformatic/kafka uses. */
const CLIENT_VERSION = 12

/** When a fenced node was first listed, on the monotonic clock. The image has a new object after each change of a node. */
const firstListedMs = new WeakMap<NodeMetadata, number>()

/** Whether to list a node that is not a live broker in the response to a request for named topics. */
export function isStillListed({ broker, client, version }: KafkaCall, nodeId: number): boolean {
  // The client names its software only on its first connection.
  if (version < CLIENT_VERSION || !['', 'platformatic-kafka'].includes(client.softwareName)) return false
  const node = broker.view.image.nodes.get(nodeId)
  if (node === undefined || !node.roles.includes('broker')) return false
  const nowMs = broker.runtime.clock.monotonic()
  const sinceMs = firstListedMs.get(node) ?? nowMs
  firstListedMs.set(node, sinceMs)
  return nowMs - sinceMs < LISTED_MS
}
