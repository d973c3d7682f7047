/** Patches the kafkajs bugs that would hide the results of a chaos test. Import it for its side effects. */
import { createRequire } from 'node:module'
import type { Socket } from 'node:net'
import kafkajs from 'kafkajs'

const { KafkaJSRequestTimeoutError } = kafkajs
const load = createRequire(import.meta.url)

/**
 * kafkajs keeps the partial response of a broken connection, prepends it to the data of the next connection, and
 * then cannot parse any response. Every run breaks connections this way, so the bug would hide all other results.
 */
const { prototype } = load('kafkajs/src/network/connection.js') as { prototype: Connection }
const { connect, send } = prototype
prototype.connect = function () {
  if (!this.isConnected()) Object.assign(this, { chunks: [], bytesBuffered: 0, bytesNeeded: 4 })
  return connect.call(this)
}

/**
 * Closes a connection when a request times out, as the Java client does. kafkajs would retry on the same connection until TCP gives up,
 * which never happens on a connection that the proxy has left half open.
 */
prototype.send = async function (request) {
  const { socket } = this
  try {
    return await send.call(this, request)
  } catch (error) {
    if (error instanceof KafkaJSRequestTimeoutError) socket?.destroy(error)
    throw error
  }
}

interface Connection {
  readonly socket: Socket | undefined
  isConnected(): boolean
  connect(this: Connection): Promise<boolean>
  send(this: Connection, request: unknown): Promise<unknown>
}

/**
 * Each connection checks its queue of pending requests every millisecond, even if the queue is empty. The
 * CPU time for that would be missing for the nodes.
 */
const { prototype: requestQueue } = load('kafkajs/src/network/requestQueue') as { prototype: RequestQueue }
const { scheduleCheckPendingRequests } = requestQueue
requestQueue.scheduleCheckPendingRequests = function () {
  if (this.pending.length > 0) scheduleCheckPendingRequests.call(this)
}

interface RequestQueue {
  readonly pending: readonly unknown[]
  scheduleCheckPendingRequests(this: RequestQueue): void
}

/**
 * If kafkajs replaces its seed connection during a metadata request, it uses the new one for the old one's node.
 * It then sends Produce requests without records, and reports success. Here the refresh sees no seed, so each node gets its own connection.
 */
const { prototype: brokerPool } = load('kafkajs/src/cluster/brokerPool.js') as { prototype: BrokerPool }
const { refreshMetadata } = brokerPool
brokerPool.refreshMetadata = function (topics) {
  const withoutSeed = new Proxy(this, {
    get(pool, name) {
      const value: unknown = name === 'seedBroker' ? { connectionPool: {} } : Reflect.get(pool, name)
      return typeof value === 'function' ? value.bind(pool) : value
    },
  })
  return refreshMetadata.call(withoutSeed, topics)
}

interface BrokerPool {
  refreshMetadata(this: BrokerPool, topics: readonly string[]): Promise<void>
}

/**
 * After a leader change, kafkajs can fetch the same offset from both nodes, and delivers both responses. This drops a batch only if the
 * consumer has advanced since it sent the request, so a rewind that a node causes still reaches the checker.
 */
const { prototype: runner } = load('kafkajs/src/consumer/runner.js') as { prototype: Runner }
const { handleBatch } = runner
runner.handleBatch = async function (batch) {
  const position = this.consumerGroup.offsetManager.resolvedOffsets[batch.topic]?.[batch.partition]
  if (position === undefined || Number(position) <= Number(batch.fetchedOffset)) await handleBatch.call(this, batch)
}

interface Runner {
  readonly consumerGroup: ConsumerGroup
  handleBatch(this: Runner, batch: { readonly topic: string; readonly partition: number; readonly fetchedOffset: string }): Promise<void>
}

/** If a removed member fails to rejoin, kafkajs goes on fetching without a member id, and skips the heartbeats that would make it rejoin. */
const { prototype: consumerGroup } = load('kafkajs/src/consumer/consumerGroup.js') as { prototype: ConsumerGroup }
const { heartbeat } = consumerGroup
consumerGroup.heartbeat = async function (options) {
  if (this.memberId === null) throw Object.assign(new Error('the consumer has no member id'), { type: 'UNKNOWN_MEMBER_ID' })
  await heartbeat.call(this, options)
}

interface ConsumerGroup {
  readonly memberId: string | null
  readonly offsetManager: { readonly resolvedOffsets: Readonly<Record<string, Readonly<Record<number, string>>>> }
  heartbeat(this: ConsumerGroup, options: unknown): Promise<void>
}
