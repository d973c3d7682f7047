/** Transactions with delayed messages. Node 1 is the transaction coordinator, and node 2 leads every participant. */
import { expect, it } from 'vitest'
import type { Partition } from '../../../broker/partitions/partition.ts'
import type { ProducerEpoch } from '../../../broker/transactions/markers.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { readBaseOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { FetchRequest } from '../../../protocol/gen/tidemark/v1/log.ts'
import type { EndTransactionResponse, ParticipantSet } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { FetchResponseMessage } from '../../../protocol/grpc/log-codec.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { SIM_CONFIG, type SimClient } from '../cluster.ts'
import type { Hold } from '../network.ts'
import { addressOf } from '../node.ts'
import { type PartitionLedger, TransactionLedger } from '../transaction-ledger.ts'
import '../transaction-modules.ts'
import { play, type Scenario } from './scenario.ts'

const COORDINATOR = 1
const LEADER = 2
const TOPIC = 'accounts'

const PARTITION: ParticipantSet = { group: '', topic: TOPIC, topicId: '', partitions: [0], delayedBatches: [], runs: [] }
const GROUP: ParticipantSet = { group: 'readers', topic: '', topicId: '', partitions: [], delayedBatches: [], runs: [] }
const QUEUE: ParticipantSet = { ...PARTITION, group: 'workers' }

const CONFIG = {
  // Followers whose fetches are held back must stay in the ISR, so that nothing is committed without them.
  replicaLagMaxMs: 30_000,
  groups: { ...SIM_CONFIG.groups, offsetsPartitions: 1 },
  queues: { ...SIM_CONFIG.queues, statePartitions: 1 },
  transactions: { ...SIM_CONFIG.transactions, statePartitions: 1 },
}

class Bank {
  readonly #scenario: Scenario
  readonly #client: SimClient
  readonly #ledger: PartitionLedger

  constructor(scenario: Scenario) {
    this.#scenario = scenario
    this.#client = scenario.cluster.openClient('bank', COORDINATOR)
    this.#ledger = new TransactionLedger(scenario.cluster, { [TOPIC]: 1 }, () => {}).partitionOf(TOPIC, 0) as PartitionLedger
  }

  get partition(): Partition {
    return this.#scenario.cluster.partitionOf(this.#scenario.node(LEADER), TOPIC) as Partition
  }

  /** The outcome of each committed batch, according to the committed markers. */
  get outcomes(): string[] {
    return this.#ledger.records.map(({ outcome }) => outcome)
  }

  /** Creates the topics and a producer. A first, empty transaction creates the internal topics of `participants`. */
  async open(participants: readonly ParticipantSet[]): Promise<ProducerEpoch> {
    const { cluster, admin } = this.#scenario
    await cluster.run(admin.createTopic(TOPIC, { partitions: 1, replicas: 3 }))
    const { producerId } = await cluster.run(this.#client.client.call('initTransactions', { timeoutMs: 0 }))
    const { nextEpoch } = await cluster.run(this.end({ producerId, epoch: 0 }, false, participants))
    await this.#scenario.advance(1500)
    await this.#place(TRANSACTION_STATE_TOPIC, COORDINATOR)
    for (const topic of [TOPIC, CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC])
      if (cluster.image.topics.has(topic)) await this.#place(topic, LEADER)
    await this.#scenario.advance(500)
    return { producerId, epoch: nextEpoch }
  }

  /** Appends the first batch of a transaction, and waits until it is committed. */
  async write({ producerId, epoch }: ProducerEpoch): Promise<void> {
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from('transfer'), this.#client.process.clock.now())
    const { lastOffset } = this.partition.append(
      builder.buildSync('none', { id: producerId, epoch, baseSequence: 0, isTransactional: true }),
    )
    await this.#scenario.until('the batch is committed', () => this.#ledger.endOffset > lastOffset)
  }

  end(producer: ProducerEpoch, commit: boolean, participants: readonly ParticipantSet[] = [PARTITION]): Promise<EndTransactionResponse> {
    return this.#client.client.call('endTransaction', { ...producer, commit, participants: [...participants] })
  }

  /** The base offsets of the batches that one fetch from the start of the partition returns. */
  async fetchedOffsets(): Promise<number[]> {
    const { promise, resolve, reject } = Promise.withResolvers<FetchResponseMessage>()
    const stream = this.#client.client.connection(addressOf(LEADER)).openFetch({ message: resolve, closed: reject })
    stream.send(fromPartial(FetchRequest, { correlationId: 1, partitions: [{ topic: TOPIC }] }))
    const response = await this.#scenario.cluster.run(promise).finally(() => stream.close())
    return (response.partitions[0]?.batches ?? []).flatMap(splitBatches).map((batch) => readBaseOffset(batch))
  }

  /** Keeps a node from committing anything, as if it had been deposed. */
  stopReplication(nodeId: number): Hold {
    return this.#scenario.cluster.network.hold(
      ({ to, path, isAnswer }) => to === `n${nodeId}` && !isAnswer && path === '/tidemark.v1.Replica/Fetch',
    )
  }

  async #place(topic: string, leader: number): Promise<void> {
    const { cluster, admin } = this.#scenario
    await cluster.run(admin.cluster.reassign(topic, 0, [leader, ...[1, 2, 3].filter((id) => id !== leader)]))
    if (cluster.stateOf(topic)?.leader !== leader) await cluster.run(admin.cluster.electLeaders([{ topic }]))
    await this.#scenario.until(`node ${leader} leads ${topic}`, () => cluster.partitionOf(cluster.node(leader), topic)?.isLeader === true)
  }
}

function playBank(
  script: (s: Scenario, bank: Bank, producer: ProducerEpoch) => Promise<void>,
  participants: ParticipantSet[] = [],
): Promise<void> {
  return play({ config: CONFIG }, async (s) => {
    const bank = new Bank(s)
    await script(s, bank, await bank.open(participants))
  })
}

it('sends no marker before the decision is committed', () =>
  playBank(async (s, bank, producer) => {
    await bank.write(producer)
    const fetches = bank.stopReplication(COORDINATOR)
    const ending = bank.end(producer, true)
    await s.advance(500)
    expect(bank.partition.log.logEndOffset).toBe(1)
    fetches.release()
    expect(await s.cluster.run(ending)).toMatchObject({ complete: true })
    expect(bank.outcomes).toEqual(['committed'])
  }))

it('reports markers that cannot be delivered, until they are', () =>
  playBank(async (s, bank, producer) => {
    const failures = () => s.node(COORDINATOR).life?.inside?.broker()?.failingTasks.list() ?? []
    await bank.write(producer)
    const markers = s.cluster.network.hold(({ path }) => path.endsWith('/WriteMarkers'))
    bank.end(producer, true).catch(() => {})
    await s.until('the delay is reported', () => failures().length > 0, 60_000)
    expect(failures()).toMatchObject([{ task: 'transaction-markers', subject: { topic: TOPIC } }])
    markers.release()
    await s.until('the report has ended', () => failures().length === 0)
    expect(bank.outcomes).toEqual(['committed'])
  }))

it('does not report markers that wait for a failover', () =>
  playBank(async (s, bank, producer) => {
    await bank.write(producer)
    s.node(LEADER).kill()
    bank.end(producer, true).catch(() => {})
    await s.until('the marker is committed', () => {
      expect(s.node(COORDINATOR).life?.inside?.broker()?.failingTasks.list()).toEqual([])
      return bank.outcomes[0] === 'committed'
    })
  }))

it('ends a fetch before an open transaction, and before a marker that is not committed', () =>
  playBank(async (s, bank, producer) => {
    await bank.write(producer)
    const { nextEpoch } = await s.cluster.run(bank.end(producer, true))
    await bank.write({ ...producer, epoch: nextEpoch })
    expect(await bank.fetchedOffsets()).toEqual([0, 1])
    const fetches = bank.stopReplication(LEADER)
    await s.cluster.run(bank.end({ ...producer, epoch: nextEpoch }, true))
    expect([bank.partition.log.logEndOffset, await bank.fetchedOffsets()]).toEqual([4, [0, 1]])
    fetches.release()
    await s.advance(500)
    expect(await bank.fetchedOffsets()).toEqual([0, 1, 2, 3])
  }))

it('aborts a hanging transaction, but not on the word of a coordinator that cannot commit a write', () =>
  playBank(async (s, bank, producer) => {
    await s.cluster.run(bank.end(producer, false, []))
    await s.advance(1500)
    await bank.write(producer)
    const fetches = bank.stopReplication(COORDINATOR)
    await s.advance(4000)
    expect(bank.outcomes).toEqual(['open'])
    fetches.release()
    await s.advance(500)
    expect(bank.outcomes).toEqual(['aborted'])
    await expect(bank.write(producer)).rejects.toMatchObject({ code: 'INVALID_PRODUCER_EPOCH' })
  }))

it('aborts a stored transaction in a cluster that has no coordinator yet', () =>
  play({ config: CONFIG }, async (s) => {
    await s.cluster.run(s.admin.createTopic(TOPIC, { partitions: 1, replicas: 3 }))
    await s.advance(500)
    const partition = s.cluster.partitionOf(s.node(s.cluster.stateOf(TOPIC)?.leader ?? -1), TOPIC) as Partition
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from('transfer'), 0)
    partition.append(builder.buildSync('none', { id: 7, epoch: 0, baseSequence: 0, isTransactional: true }))
    expect(s.cluster.image.topics.has(TRANSACTION_STATE_TOPIC)).toBe(false)
    await s.advance(10_000)
    expect(partition.stableOffset).toBe(2)
  }))

it('refuses a batch that arrives after the marker of its transaction', () =>
  playBank(async (s, bank, producer) => {
    await s.cluster.run(bank.end(producer, false))
    await expect(bank.write(producer)).rejects.toMatchObject({ code: 'INVALID_PRODUCER_EPOCH' })
  }))

it('aborts the transaction of a silent client within 10 s, and then refuses its commit', () =>
  playBank(async (s, bank, producer) => {
    await bank.write(producer)
    await s.advance(7000)
    expect(bank.outcomes).toEqual(['open'])
    await s.advance(3000)
    expect(bank.outcomes).toEqual(['aborted'])
    await expect(s.cluster.run(bank.end(producer, true))).rejects.toMatchObject({ code: 'TRANSACTION_ABORTED' })
  }))

it.each([
  ['partition', PARTITION],
  ['group', GROUP],
  ['queue', QUEUE],
])('delays the next transaction until a %s has committed its marker', (_kind, participant) =>
  playBank(
    async (s, bank, producer) => {
      const fetches = bank.stopReplication(LEADER)
      const { complete, nextEpoch } = await s.cluster.run(bank.end(producer, true, [participant]))
      expect(complete).toBe(false)
      let isEnded = false
      const next = bank.end({ ...producer, epoch: nextEpoch }, true, []).finally(() => (isEnded = true))
      await s.advance(1500)
      expect(isEnded).toBe(false)
      fetches.release()
      expect(await s.cluster.run(next)).toMatchObject({ complete: true })
    },
    [participant],
  ),
)

it('commits by an inquiry if the marker is delayed, and ignores that marker when it arrives', () =>
  playBank(async (s, bank, producer) => {
    await bank.write(producer)
    const markers = s.holdCalls(COORDINATOR, 'TransactionCoordinator/WriteMarkers', 'asked by')
    const { nextEpoch } = await s.cluster.run(bank.end(producer, true))
    await s.advance(2500)
    expect(bank.outcomes).toEqual(['committed'])
    await bank.write({ ...producer, epoch: nextEpoch })
    markers.release()
    await s.advance(200)
    expect(bank.outcomes).toEqual(['committed', 'open'])
  }))

it('does not apply a late response to an inquiry to the next transaction', () =>
  playBank(async (s, bank, producer) => {
    await bank.write(producer)
    const markers = s.holdCalls(COORDINATOR, 'TransactionCoordinator/WriteMarkers', 'asked by')
    const responses = s.holdCalls(LEADER, 'TransactionCoordinator/ResolveTransactions', 'answered to')
    const { nextEpoch } = await s.cluster.run(bank.end(producer, true))
    await s.until('the coordinator responds to an inquiry', () => responses.count > 0)
    markers.release()
    await s.until('the marker is committed', () => bank.outcomes[0] === 'committed')
    await bank.write({ ...producer, epoch: nextEpoch })
    responses.release()
    await s.advance(200)
    expect(bank.outcomes).toEqual(['committed', 'open'])
  }))

it('completes a transaction whose coordinator dies after the decision', () =>
  playBank(async (s, bank, producer) => {
    await bank.write(producer)
    const markers = s.holdCalls(COORDINATOR, 'TransactionCoordinator/WriteMarkers', 'asked by')
    for (const nodeId of [LEADER, 3]) s.holdCalls(nodeId, 'TransactionCoordinator/ResolveTransactions', 'asked by')
    const ending = bank.end(producer, true)
    await s.until('the coordinator sends the marker', () => markers.count > 0)
    s.node(COORDINATOR).kill()
    expect(await s.cluster.run(ending)).toMatchObject({ complete: true, nextEpoch: producer.epoch + 1 })
    expect(bank.outcomes).toEqual(['committed'])
  }))

it('gives the next owner of a partition the offset of a transaction that is still ending', () =>
  playBank(
    async (s, bank, producer) => {
      await bank.write(producer)
      await s.cluster.run(bank.end(producer, true))
      const options = { group: GROUP.group, start: 'earliest', delivery: 'effectively-once', sessionTimeout: 500 } as const
      const handledBy: string[] = []
      const join = (name: string): SimClient => {
        const client = s.cluster.openClient(name)
        void client.tm.consumer(TOPIC, options).run(() => void handledBy.push(name))
        return client
      }
      const markers = s.holdCalls(COORDINATOR, 'TransactionCoordinator/WriteMarkers', 'asked by')
      s.holdCalls(LEADER, 'TransactionCoordinator/ResolveTransactions', 'asked by')
      const first = join('first')
      await s.until('the offset is committed, but the group does not know it', () => markers.count > 0)
      first.process.kill()
      join('second')
      await s.advance(3000)
      s.cluster.network.releaseAll()
      await s.advance(1000)
      expect(handledBy).toEqual(['first'])
    },
    [GROUP],
  ))
