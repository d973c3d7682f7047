/** A Kafka producer that places keys with murmur2, as the Java client does, whatever the topic's partitioner is. */
import type net from 'node:net'
import { KAFKA_CODE } from '../../../broker/transport/kafka/errors.ts'
import { PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { partitionForKey } from '../../../protocol/records/partitioner.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import type { SimCluster } from '../cluster.ts'
import { addressOf, kafkaAddressOf } from '../node.ts'
import { dialSocket } from '../socket.ts'
import type { Write } from './plan.ts'

const TIMEOUT_MS = 5000

/** Returns whether the write was acknowledged. It is not retried, because the producer is not idempotent. */
export async function sendWithKafka(cluster: SimCluster, { id, topic, key, value, type }: Write): Promise<boolean> {
  const process = cluster.openProcess('kafka')
  const index = partitionForKey('murmur2', Buffer.from(key), cluster.image.topics.get(topic)?.partitions.length ?? 1)
  const leader = cluster.leaderOf(topic, index)
  const socket = leader && dialSocket(cluster.network, process, kafkaAddressOf(addressOf(leader.nodeId)))
  if (socket === undefined) return false
  const builder = new BatchBuilder()
  const headers = Object.entries({ id, type }).map(([name, text]) => [name, Buffer.from(text)] as const)
  builder.append(Buffer.from(key), value === null ? null : Buffer.from(value), process.clock.now(), headers)
  const topicData = [{ name: topic, partitionData: [{ index, records: [builder.buildSync('none')] }] }]
  const client = new RawClient(socket as unknown as net.Socket)
  process.timers.after(TIMEOUT_MS, () => socket.destroy())
  const response = await client.ask(PRODUCE, 11, { acks: -1, timeoutMs: TIMEOUT_MS, topicData }).catch(() => undefined)
  return response?.responses[0]?.partitionResponses[0]?.errorCode === KAFKA_CODE.none
}
