/**
 * The simulation workload for transactions: transfers (`transaction-transfers.ts`) and an exactly-once chain (`transaction-chain.ts`). Both
 * are checked against the ledger (`transaction-ledger.ts`).
 *
 * Further invariants:
 * - A consumer gets exactly the committed records, in order. In a compacted topic, it may miss a record that has been superseded.
 * - At the end, no transaction is open, and every replica returns the committed records and has the state that a replay of its log gives.
 */
import type { NodeConfig } from '../../broker/config/node-config.ts'
import type { Partition } from '../../broker/partitions/partition.ts'
import { readCommitted, withoutAborted } from '../../log/transactions/committed-reads.ts'
import { ProducerState } from '../../log/producer-state.ts'
import { readPlainRecords, splitBatches } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { streamOf } from '../support/random.ts'
import { SIM_CONFIG, type SimCluster } from './cluster.ts'
import { Broken, must } from './oracles.ts'
import { batchesOf, HEAL_MS, untilConverged } from './recovery-checks.ts'
import { CHAIN_TOPICS, TransactionChain } from './transaction-chain.ts'
import { TransferClients } from './transaction-clients.ts'
import { KafkaTransferClient } from './transaction-kafka-client.ts'
import { type LedgerRecord, type PartitionLedger, TransactionLedger } from './transaction-ledger.ts'
import './transaction-modules.ts'
import { ACCOUNTS, ACTIVITY, TRANSFER_PARTITIONS, Transfers } from './transaction-transfers.ts'

/** Node settings for this workload. Compaction runs frequently. */
export const TRANSACTION_CONFIG: Partial<NodeConfig> = { compactionCheckMs: 300, transactions: SIM_CONFIG.transactions }

const PARTITION_COUNTS: Readonly<Record<string, number>> = {
  ...TRANSFER_PARTITIONS,
  ...Object.fromEntries(CHAIN_TOPICS.map((topic) => [topic, topic === 'results' ? 1 : 2])),
}

const COMPACTED = { 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': '0' }

export class TransactionWorkload {
  readonly ledger: TransactionLedger
  readonly #cluster: SimCluster
  readonly #transfers: Transfers
  readonly #clients: TransferClients
  readonly #kafkaClient: KafkaTransferClient
  readonly #chain: TransactionChain
  /** The index of the ledger record that the consumer must get next, by partition. */
  readonly #positions = new Map<PartitionLedger, number>()
  /** The values that the consumer has read from `accounts`. */
  readonly #read: string[] = []

  constructor(cluster: SimCluster) {
    this.#cluster = cluster
    this.#transfers = new Transfers(cluster)
    this.#clients = new TransferClients(cluster, this.#transfers, streamOf(cluster.seed, 'transfers'))
    const chance = streamOf(cluster.seed, 'kafka transfers')
    this.#kafkaClient = new KafkaTransferClient(cluster, this.#transfers, chance, chance() < 0.5 ? 'classic' : 'v2')
    this.#chain = new TransactionChain(cluster, streamOf(cluster.seed, 'chain'))
    this.ledger = new TransactionLedger(cluster, PARTITION_COUNTS, (record) =>
      (record.topic in TRANSFER_PARTITIONS ? this.#transfers : this.#chain).decided(record),
    )
  }

  /** `slower` multiplies the intervals between transactions. */
  async start(slower: number): Promise<void> {
    const cluster = this.#cluster
    const { admin } = cluster.openClient('bank').tm
    for (const [topic, partitions] of Object.entries(PARTITION_COUNTS)) {
      const configs = { 'segment.ms': '1s', ...(topic === ACTIVITY && COMPACTED) }
      await cluster.run(admin.createTopic(topic, { partitions, replicas: 3, configs }))
    }
    void this.#follow()
    this.#clients.start(slower * 80)
    void this.#kafkaClient.run(slower * 30)
    this.#chain.start(slower * 40)
    // Wait until the internal topics exist. The fault model relies on their three replicas.
    if (!(await cluster.until(() => this.#chain.resultCount > 0, HEAL_MS))) throw new Broken('the chain does not start')
  }

  stop(): void {
    this.#clients.stop()
    this.#kafkaClient.stop()
    this.#chain.stop()
  }

  /** Waits until all work is done and every transaction has ended, and then runs the final checks. */
  async checkFinal(): Promise<void> {
    const cluster = this.#cluster
    const untilMs = cluster.time.nowMs + HEAL_MS * cluster.pace
    for (;;) {
      // The ledger has only committed batches, so it is complete once the replicas have converged.
      await untilConverged(cluster, Object.keys(PARTITION_COUNTS))
      const left = this.#unfinished()
      if (left === undefined) break
      if (cluster.time.nowMs > untilMs) throw new Broken(`transactions do not finish: ${left}`)
      await cluster.advance(200)
    }
    this.#transfers.checkFinal(this.#read)
    const checks = this.ledger.partitions.flatMap((ledger) =>
      cluster.nodes.flatMap((node) => {
        const replica = cluster.partitionOf(node, ledger.topic, ledger.partition)
        return replica === undefined ? [] : [checkReplica(`${replica.name} on node ${node.nodeId}`, replica, ledger)]
      }),
    )
    await cluster.run(Promise.all(checks))
    const counts = (['confirmed', 'failed', 'requested', 'writing'] as const).map((status) => `${this.#transfers.count(status)} ${status}`)
    cluster.trace.say('tx', `transfers: ${counts.join(', ')}; ${this.#chain.resultCount} results`)
  }

  #unfinished(): string | undefined {
    const { unfinished } = this.#clients
    if (unfinished.length > 0) return `no outcome for the transfers ${unfinished.join(', ')}`
    if (!this.#kafkaClient.isDone) return 'a request of the Kafka client does not succeed'
    for (const ledger of this.ledger.partitions) {
      const [open] = ledger.open.values().next().value ?? []
      if (open !== undefined) return `the transaction of producer ${open.producer} at ${open.place} is still open`
      const unread = ledger.topic in TRANSFER_PARTITIONS ? ledger.records.slice(this.#positions.get(ledger)).find(isCommitted) : undefined
      if (unread !== undefined) return `the consumer has not read ${unread.place}`
    }
    return this.#chain.unfinished
  }

  async #follow(): Promise<void> {
    const { oracles } = this.#cluster
    const consumer = this.#cluster.openClient('auditor').tm.consumer([ACCOUNTS, ACTIVITY], { start: 'earliest', stallTimeout: false })
    try {
      for await (const { topic, partition, offset, value } of consumer) {
        const ledger = this.ledger.partitionOf(topic, partition) as PartitionLedger
        oracles.attempt(() => {
          this.#positions.set(ledger, checkRead('the consumer', ledger, this.#positions.get(ledger) ?? 0, Number(offset), String(value)))
        })
        if (topic === ACCOUNTS) this.#read.push(String(value))
      }
    } catch (error) {
      const { code, message } = TidemarkError.from(error)
      oracles.broke(`the consumer of the transfers ended with ${code}: ${message}`)
    }
  }
}

/** Checks that a read-committed reader at the ledger's record number `position` may get this record next. Returns the next position. */
function checkRead(reader: string, ledger: PartitionLedger, position: number, offset: number, value: string): number {
  const { records, topic, partition, stableOffset } = ledger
  let at = position
  for (let skipped = records[at]; skipped !== undefined && skipped.offset < offset; skipped = records[++at]) {
    const { key, place } = skipped
    const isSuperseded = topic === ACTIVITY && records.slice(at + 1).some((later) => later.key === key && isCommitted(later))
    must(!isCommitted(skipped) || isSuperseded, () => `${reader} skips the committed record ${place}`)
  }
  const record = records[at]
  const what = (): string => `${reader} returns "${value}" at ${topic}-${partition}@${offset}`
  must(record?.offset === offset && record.value === value, () => `${what()}, but the next record is ${record?.place}`)
  must(record?.outcome === 'committed', () => `${what()}, which is ${record?.outcome}`)
  must(offset < stableOffset, () => `${what()}, but the last stable offset is ${stableOffset}`)
  return at + 1
}

/** Checks a replica's records, once with its own transaction state and once with that of a replay. */
async function checkReplica(name: string, partition: Partition, ledger: PartitionLedger): Promise<void> {
  const { log } = partition
  const { endOffset } = ledger
  const replayed = new ProducerState()
  const stored = await batchesOf(log, endOffset)
  for (const batch of stored) replayed.updateTransactions(batch, 0, endOffset)
  const aborted = replayed.transactions?.aborted.findInMemory(0, endOffset) ?? []
  const reads = {
    [name]: await batchesOf({ logStartOffset: log.logStartOffset, read: (...range) => readCommitted(log, ...range) }, endOffset),
    [`a replay of ${name}`]: withoutAborted({ batches: stored, aborted }).flatMap(splitBatches),
  }
  for (const [reader, batches] of Object.entries(reads)) {
    let position = 0
    for (const { offset, value } of batches.flatMap(readPlainRecords)) position = checkRead(reader, ledger, position, offset, String(value))
    const missing = ledger.records.slice(position).find((record) => isCommitted(record) && record.offset < endOffset)
    must(missing === undefined, `${reader} lacks the committed record ${missing?.place}`)
  }
}

function isCommitted({ outcome }: LedgerRecord): boolean {
  return outcome === 'committed'
}
