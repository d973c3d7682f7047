/** The transaction subsystem of a node: its coordinator, and the calls with which the node's participants reach any coordinator. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ResolveTransactionsRequest, ResolveTransactionsResponse } from '../../protocol/gen/tidemark/v1/transaction_coordinator.ts'
import { TRANSACTION_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { InternalTopic, replicationSettings } from '../coordinator/internal-topic.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { type Target, THIS_NODE } from '../records/router.ts'
import { type CoordinatorParts, TransactionCoordinator } from './coordinator.ts'
import type { Registration } from './decisions.ts'
import { HangingTransactions } from './hanging-transactions.ts'
import { MarkerSender, type MarkerSenderDeps } from './marker-sender.ts'
import type { Inquiry, Resolution } from './markers.ts'
import { fromParticipantSets, toParticipantSets } from './participants.ts'
import { shardOfId, shardOfProducer } from './transactional-ids.ts'

export type TransactionsDeps = MarkerSenderDeps & Pick<PartitionServices, 'config' | 'controller' | 'producerIds' | 'stateMemory' | 'time'>

/** Maximum number of inquiries in one call. */
const INQUIRIES_MAX = 1000

interface WaitingInquiry {
  readonly inquiry: Inquiry
  readonly resolution: PromiseWithResolvers<Resolution>
}

export class Transactions {
  readonly topic: InternalTopic
  readonly coordinator: TransactionCoordinator
  readonly hanging: HangingTransactions
  readonly #broker: TransactionsDeps
  /** The inquiries of the current event loop turn, which are sent together. */
  #waiting: WaitingInquiry[] = []

  constructor(broker: TransactionsDeps, lease: Pick<CoordinatorParts, 'isUpToDate' | 'graceMs'>) {
    const { config, view, controller, partitions, producerIds, runtime, time, failingTasks } = broker
    const sender = new MarkerSender(broker)
    this.#broker = broker
    this.topic = new InternalTopic({
      name: TRANSACTION_STATE_TOPIC,
      view,
      controller,
      partitions: config.transactions.statePartitions,
      ...replicationSettings(config),
    })
    const parts = {
      config,
      view,
      partitions,
      producerIds,
      runtime,
      time,
      failingTasks,
      stateMemory: broker.stateMemory,
      topic: this.topic,
      ...lease,
    }
    this.coordinator = new TransactionCoordinator({ ...parts, sendMarkers: (...delivery) => sender.send(...delivery) })
    this.hanging = new HangingTransactions(broker, (inquiry) => this.inquire(inquiry))
  }

  /** Creates `__transaction_state` if it does not exist. Partitions and queues refuse transactional writes until then. */
  enable(): Promise<void> {
    return this.coordinator.ensureTopic()
  }

  /** The partition of `__transaction_state` whose leader coordinates the transactional id. Throws if the topic does not exist. */
  coordinatorOfId(id: string): Target {
    return { topic: TRANSACTION_STATE_TOPIC, partition: shardOfId(id, this.#partitionCount()) }
  }

  /** Like `coordinatorOfId`, for a producer id. */
  coordinatorOfProducer(producerId: number): Target {
    return { topic: TRANSACTION_STATE_TOPIC, partition: shardOfProducer(producerId, this.#partitionCount()) }
  }

  /**
   * Adds or verifies participants of a Kafka producer's transaction at its coordinator, in one attempt. Returns the number of the
   * transaction. The caller must have authorized the client.
   */
  async register({ id, participants, ...request }: Registration): Promise<number> {
    const message = { ...request, transactionalId: id, participants: toParticipantSets(participants) }
    const { router } = this.#broker
    return (await router.callLeader(THIS_NODE, this.coordinatorOfId(id), 'TransactionCoordinator/RegisterParticipants', message)).number
  }

  /** Asks the coordinator about an open transaction, in one attempt. */
  inquire(inquiry: Inquiry): Promise<Resolution> {
    const resolution = Promise.withResolvers<Resolution>()
    if (this.#waiting.push({ inquiry, resolution }) === 1) this.#broker.runtime.timers.nextTurn(() => void this.#sendInquiries())
    return resolution.promise
  }

  /** Answers inquiries as the coordinator. */
  async resolve({ inquiries }: ResolveTransactionsRequest): Promise<ResolveTransactionsResponse> {
    const resolutions = inquiries.map(async ({ participant: set, ...inquiry }) => {
      const [participant] = fromParticipantSets(set === undefined ? [] : [set])
      if (participant === undefined) throw invalidRequest('an inquiry has no participant')
      return this.coordinator.resolve({ ...inquiry, participant })
    })
    return { resolutions: await Promise.all(resolutions) }
  }

  close(reason: TidemarkError): void {
    this.hanging.close()
    this.coordinator.close(reason)
  }

  async #sendInquiries(): Promise<void> {
    const waiting = this.#waiting
    this.#waiting = []
    try {
      // Stored data can have an open transaction although no producer was ever allocated. Only a coordinator can confirm that.
      if (this.topic.metadata === undefined) await this.enable()
      for (const [partition, ofShard] of Map.groupBy(waiting, ({ inquiry }) => this.coordinatorOfProducer(inquiry.producerId).partition))
        for (let at = 0; at < ofShard.length; at += INQUIRIES_MAX) void this.#sendTo(partition, ofShard.slice(at, at + INQUIRIES_MAX))
    } catch (error) {
      for (const { resolution } of waiting) resolution.reject(error)
    }
  }

  async #sendTo(partition: number, waiting: readonly WaitingInquiry[]): Promise<void> {
    const inquiries = waiting.map(({ inquiry }) => ({ ...inquiry, participant: toParticipantSets([inquiry.participant])[0] }))
    const target = { topic: TRANSACTION_STATE_TOPIC, partition }
    const { router } = this.#broker
    try {
      const { resolutions } = await router.callLeader(THIS_NODE, target, 'TransactionCoordinator/ResolveTransactions', { inquiries })
      if (resolutions.length !== inquiries.length) throw new TidemarkError('INTERNAL', 'the coordinator has not answered every inquiry')
      for (const [at, { resolution }] of waiting.entries()) resolution.resolve(resolutions[at] as Resolution)
    } catch (error) {
      for (const { resolution } of waiting) resolution.reject(error)
    }
  }

  #partitionCount(): number {
    const count = this.topic.metadata?.partitions.length
    if (count !== undefined) return count
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', 'no transaction has been used yet', { retryAfterMs: 200, outcome: 'failed' })
  }
}
