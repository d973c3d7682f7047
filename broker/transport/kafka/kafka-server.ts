/** All connections of Kafka clients: what a node loads with the first of them. */
import type net from 'node:net'
import { loadCodec } from '../../../protocol/compression.ts'
import type { Log } from '../../../runtime/runtime.ts'
import type { Broker } from '../../broker.ts'
import { OpenConnections } from '../open-connections.ts'
import { ReceiveBudget } from '../receive-budget.ts'
import { APIS_BY_KEY } from './apis.ts'
import { KafkaConnection } from './connection.ts'

export class KafkaServer {
  readonly #broker: Broker
  readonly #log: Log
  readonly #readBudget: ReceiveBudget
  readonly #connections: OpenConnections

  constructor(broker: Broker, log: Log) {
    const { config, runtime } = broker
    this.#broker = broker
    this.#log = log
    this.#connections = new OpenConnections(runtime.timers)
    this.#readBudget = new ReceiveBudget('bytes of Kafka requests being read', config.limits.produceInflightBytesMax, runtime)
  }

  /** `place`: which port of the node it came to. */
  inject(socket: net.Socket, place: number): void {
    this.#connections.add(socket)
    new KafkaConnection({
      broker: this.#broker,
      log: this.#log,
      socket,
      arrivedAt: place,
      apis: APIS_BY_KEY,
      readBudget: this.#readBudget,
    })
  }

  drain(graceMs: number): Promise<void> {
    return this.#connections.drain(graceMs)
  }
}

/**
 * Codecs come along: a log that checks compressed batches for their keys refuses them until it has the codec, and Kafka's clients have no
 * answer that means so.
 */
export async function openKafkaServer(broker: Broker, log: Log): Promise<KafkaServer> {
  await Promise.allSettled((['gzip', 'snappy', 'lz4', 'zstd'] as const).map(loadCodec))
  return new KafkaServer(broker, log)
}
