/** A transactional producer on the gRPC API over HTTP, which can leave a transaction open, and the contents of the `level-4` fixture. */
import { setTimeout as sleep } from 'node:timers/promises'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'

export const TOPIC = 'results'
export const INPUT = 'input'
export const QUEUE = { topic: 'jobs', group: 'workers' }
export const KAFKA_ID = 'billing'

export interface OpenProducer {
  readonly producerId: number
  readonly epoch: number
  readonly participants: readonly object[]
}

export interface TransactionContents {
  /** The values that read-committed consumers get from `TOPIC`. */
  readonly committed: readonly string[]
  /**
   * Two open transactions. Each has written its name to `TOPIC`, has staged offset 1 of `INPUT` in the group of that name, and has
   * acknowledged the job of that name.
   */
  readonly open: { readonly first: OpenProducer; readonly second: OpenProducer }
  /** The id and epoch of the Kafka producer `KAFKA_ID`, which has committed one transaction. */
  readonly kafka: { readonly producerId: string; readonly epoch?: number }
}

/** Calls a method, such as `Log/Produce`, and waits for a coordinator that is loading. Throws the node's message if the call fails. */
export async function call<Response>(address: string, method: string, request: object): Promise<Response> {
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) }
  const response = await fetch(`http://${address}/tidemark.v1.${method}`, init)
  const body = await response.json()
  if (response.ok) return body as Response
  const { message } = body as { message: string }
  if (!message.startsWith('COORDINATOR_LOAD_IN_PROGRESS')) throw new Error(message)
  await sleep(20)
  return call(address, method, request)
}

export class RawProducer {
  readonly producerId: number
  epoch: number
  participants: object[]
  readonly #address: string

  constructor(address: string, { producerId, epoch, participants }: OpenProducer) {
    this.#address = address
    this.producerId = producerId
    this.epoch = epoch
    this.participants = [...participants]
  }

  static async init(address: string): Promise<RawProducer> {
    const { producerId, epoch = 0 } = await call<{ producerId: string; epoch?: number }>(address, 'Transactions/InitTransactions', {})
    return new RawProducer(address, { producerId: Number(producerId), epoch, participants: [] })
  }

  get transaction(): { readonly producerId: number; readonly epoch: number } {
    return { producerId: this.producerId, epoch: this.epoch }
  }

  /** Writes the transaction's only record for partition 0 of the topic. One of `addresses` must be the leader. */
  async send(topic: string, value: string, addresses: readonly string[] = [this.#address]): Promise<void> {
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from(value), Date.now())
    const stamp = { id: this.producerId, epoch: this.epoch, baseSequence: 0, isTransactional: true }
    const request = { partitions: [{ topic, batch: builder.buildSync('none', stamp).toString('base64') }] }
    const responses = await Promise.all(
      addresses.map((address) => call<{ partitions: [{ error?: object }] }>(address, 'Log/Produce', request)),
    )
    if (responses.every(({ partitions }) => partitions[0].error !== undefined)) throw new Error(JSON.stringify(responses))
    this.participants.push({ topic, partitions: [0] })
  }

  async heartbeat(): Promise<void> {
    await call(this.#address, 'Transactions/HeartbeatTransaction', this.transaction)
  }

  async end(commit: boolean): Promise<void> {
    const request = { ...this.transaction, commit, participants: this.participants }
    this.epoch = (await call<{ nextEpoch: number }>(this.#address, 'Transactions/EndTransaction', request)).nextEpoch
    this.participants = []
  }
}

export async function describeKafkaProducer(address: string): Promise<TransactionContents['kafka']> {
  type Listed = { transactions: [TransactionContents['kafka']] }
  const { transactions } = await call<Listed>(address, 'TransactionAdmin/ListTransactions', { transactionalIds: [KAFKA_ID] })
  return { producerId: transactions[0].producerId, epoch: transactions[0].epoch ?? 0 }
}
