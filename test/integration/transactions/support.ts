/** Runs transactions through the gRPC API, so that a test controls every step and can leave a transaction open. */
import * as grpc from '@grpc/grpc-js'
import { vi } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { decodeErrorDetail, ERROR_TRAILER, fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { LogService, ProduceRequest } from '../../../protocol/gen/tidemark/v1/log.ts'
import { type EndTransactionResponse, type ParticipantSet, TransactionsService } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { TRANSACTION_HEARTBEAT_MS } from '../../../protocol/transactions/limits.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import type { TestNode } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import type { Deployment, User } from '../topologies.ts'

/** A record's value, or its key and value. */
export type RawRecord = string | { readonly key: string; readonly value: string | null }

/** Makes one unary call. Rejects with the node's `TidemarkError`. */
export function rawCall<Request, Response>(
  cluster: Deployment,
  method: grpc.MethodDefinition<Request, Response>,
  request: Request,
  { node = cluster.entry, user = cluster.user }: { readonly node?: TestNode; readonly user?: User | undefined } = {},
): Promise<Response> {
  const credentials = cluster.isSecured ? grpc.credentials.createSsl(Buffer.from(authority.cert)) : grpc.credentials.createInsecure()
  const client = new grpc.Client(node.address, credentials, {
    'grpc.use_local_subchannel_pool': 1,
    'grpc.ssl_target_name_override': 'localhost',
  })
  const metadata = new grpc.Metadata()
  if (user !== undefined) metadata.set('authorization', user.headers.authorization)
  return new Promise((resolve, reject) => {
    client.makeUnaryRequest(method.path, method.requestSerialize, method.responseDeserialize, request, metadata, (error, response) => {
      client.close()
      const [detail] = error?.metadata.get(ERROR_TRAILER) ?? []
      if (error === null) resolve(response as Response)
      else reject((Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined) ?? new TidemarkError('UNAVAILABLE', error.message))
    })
  })
}

/** Repeats `attempt` after retriable errors. */
export async function retried<Result>(attempt: () => Promise<Result>): Promise<Result> {
  const settle = (): Promise<() => Promise<Result>> =>
    attempt().then(
      (result) => () => Promise.resolve(result),
      (error: Error) => (TidemarkError.from(error).retriable ? Promise.reject(error) : () => Promise.reject(error)),
    )
  return (await vi.waitFor(settle, { interval: 20, timeout: 50_000 }))()
}

/**
 * A transactional producer. After `commit` or `abort` it runs its next transaction. It sends heartbeats while a transaction is open, until
 * `crash` is called.
 */
export class RawTransaction {
  readonly producerId: number
  epoch: number
  /** The node that coordinated the producer at the last response. */
  coordinatorId: number
  /** The participants of the open transaction. Add groups and queues here after staging something in them. */
  participants: ParticipantSet[] = []
  readonly #cluster: Deployment
  readonly #user: User | undefined
  readonly #sequences = new Map<string, number>()
  #heartbeats: NodeJS.Timeout | undefined

  private constructor(cluster: Deployment, user: User | undefined, producer: { producerId: number; epoch: number; coordinatorId: number }) {
    this.#cluster = cluster
    this.#user = user
    this.producerId = producer.producerId
    this.epoch = producer.epoch
    this.coordinatorId = producer.coordinatorId
  }

  static async begin(cluster: Deployment, { user = cluster.user, timeoutMs = 0 } = {}): Promise<RawTransaction> {
    const init = () => rawCall(cluster, TransactionsService.initTransactions, { timeoutMs }, { user, node: runningNode(cluster) })
    return new RawTransaction(cluster, user, await retried(init))
  }

  /** Writes one batch to the partition's leader, and returns its base offset. */
  async send(topic: string, records: readonly RawRecord[], partition = 0): Promise<number> {
    const key = `${topic}-${partition}`
    const baseSequence = this.#sequences.get(key) ?? 0
    if (baseSequence === 0) this.participants.push({ group: '', topic, topicId: '', partitions: [partition], delayedBatches: [], runs: [] })
    this.#heartbeats ??= setInterval(() => void this.heartbeat().catch(() => this.#stopIfClosed()), TRANSACTION_HEARTBEAT_MS).unref()
    const offset = await this.write(topic, records, { partition, epoch: this.epoch, baseSequence })
    this.#sequences.set(key, baseSequence + records.length)
    return offset
  }

  /** Like `send`, but with any epoch and sequence number, and without adding the partition to `participants`. */
  write(topic: string, records: readonly RawRecord[], { partition = 0, epoch = this.epoch, baseSequence = 0 } = {}): Promise<number> {
    const builder = new BatchBuilder()
    const bytes = (text: string | null): Buffer | null => (text === null ? null : Buffer.from(text))
    for (const record of records) {
      const { key, value } = typeof record === 'string' ? { key: null, value: record } : record
      builder.append(bytes(key), bytes(value), Date.now())
    }
    const batch = builder.buildSync('none', { id: this.producerId, epoch, baseSequence, isTransactional: true })
    const request = fromPartial(ProduceRequest, { partitions: [{ topic, partition, batch }] })
    return retried(async () => {
      const node = await this.#cluster.leaderOf(topic, partition).catch(() => this.#cluster.entry)
      const [result] = (await rawCall(this.#cluster, LogService.produce, request, { node, user: this.#user })).partitions
      if (result?.error !== undefined) throw fromErrorDetail(result.error)
      return result?.baseOffset as number
    })
  }

  async heartbeat(): Promise<void> {
    await this.#call(TransactionsService.heartbeatTransaction, { producerId: this.producerId, epoch: this.epoch })
  }

  commit(): Promise<EndTransactionResponse> {
    return this.#end(true)
  }

  abort(): Promise<EndTransactionResponse> {
    return this.#end(false)
  }

  /** Stops the heartbeats, as if the client had died. */
  crash(): void {
    clearInterval(this.#heartbeats)
    this.#heartbeats = undefined
  }

  async #end(commit: boolean): Promise<EndTransactionResponse> {
    const { producerId, epoch, participants } = this
    const ending = retried(() => this.#call(TransactionsService.endTransaction, { producerId, epoch, commit, participants }))
    const response = await ending.finally(() => this.crash())
    this.epoch = response.nextEpoch
    this.coordinatorId = response.coordinatorId
    this.participants = []
    this.#sequences.clear()
    return response
  }

  #call<Request, Response>(method: grpc.MethodDefinition<Request, Response>, request: Request): Promise<Response> {
    return rawCall(this.#cluster, method, request, { user: this.#user, node: runningNode(this.#cluster) })
  }

  #stopIfClosed(): void {
    if (this.#cluster.nodes.every(({ running }) => running === undefined)) this.crash()
  }
}

/** The entry node, or another one while it is stopped. */
function runningNode({ nodes, entry }: Deployment): TestNode {
  return nodes.find(({ running }) => running !== undefined) ?? entry
}

/** The values that a read-committed consumer gets from the topic now. */
export async function committedValues(tm: Tidemark, topic: string): Promise<string[]> {
  const values: string[] = []
  for await (const { value } of tm.consumer(topic, { start: 'earliest', end: 'now' })) values.push(String(value))
  return values
}
