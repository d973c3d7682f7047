/**
 * The simulation workload for the archive: plain and transactional writes to two tiered topics and a compacted one, retention,
 * DeleteRecords, readers that start from the beginning again and again, and faults of the object store.
 *
 * Invariants, in addition to those of `archive-checks.ts`:
 * - A read-committed reader gets exactly the committed records, in order. It may miss only deleted and superseded ones.
 * - Each acknowledged record is committed exactly once.
 * - After DeleteRecords has returned, the log start offset is at least the requested one.
 */
// Preload the archive, because loading a module from the real disk during a run takes real time.
import '../../client/admin/archive-calls.ts'
import type { NodeConfig } from '../../broker/config/node-config.ts'
import type { Transaction } from '../../client/transactions/types.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import { between, type Chance, pick, streamOf } from '../support/random.ts'
import { ArchiveChecks } from './archive-checks.ts'
import type { SimClient, SimCluster } from './cluster.ts'
import type { StoreFault } from './object-store.ts'
import { Broken, must } from './oracles.ts'
import { HEAL_MS, untilConverged } from './recovery-checks.ts'
import type { PointChecks } from './point-checks.ts'
import { type LedgerRecord, type PartitionLedger, TransactionLedger } from './transaction-ledger.ts'
import './transaction-modules.ts'

/** Node settings for this workload. The URL is never opened, because the simulation replaces the store. */
export const ARCHIVE_CONFIG = {
  archive: {
    url: 'file:///simulated',
    endpoint: '',
    region: '',
    addressing: 'auto',
    kmsKey: '',
    storageClass: '',
    everyMs: 400,
    keptMs: 800,
  },
  retentionCheckMs: 300,
  compactionCheckMs: 300,
} as const satisfies Partial<NodeConfig>

/** Topic settings with which the disks delete each segment as soon as it is archived. */
export const TIERED = { 'segment.ms': '300ms', 'local.retention.bytes': '0' } as const

/** Topic settings with which superseded records and tombstones are removed at once. */
export const COMPACTED = {
  'segment.ms': '300ms',
  'cleanup.policy': 'compact',
  'min.cleanable.dirty.ratio': '0',
  'delete.retention.ms': '0',
} as const

const [UNLIMITED, LIMITED, LATEST] = ['unlimited', 'limited', 'latest'] as const
const TOPICS = [UNLIMITED, LIMITED, LATEST] as const
const LIMITS = [{ 'retention.ms': '2s' }, { 'retention.bytes': '2KiB' }, {}] as const
const KEYS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']
const STORE_FAULTS: readonly StoreFault[] = ['rejected', 'response lost', 'hangs', 'late']

export class ArchiveWorkload {
  readonly #cluster: SimCluster
  readonly #chance: Chance
  readonly #ledger: TransactionLedger
  readonly #checks: ArchiveChecks
  /** The place of each committed value. */
  readonly #committed = new Map<string, string>()
  readonly #acknowledged: string[] = []
  #count = 0
  #pendingCount = 0
  #hasClockSkew = false
  #isStopped = false

  constructor(cluster: SimCluster) {
    this.#cluster = cluster
    this.#chance = streamOf(cluster.seed, 'archive')
    this.#ledger = new TransactionLedger(cluster, Object.fromEntries(TOPICS.map((topic) => [topic, 1])), (one) => this.#decided(one))
    this.#checks = new ArchiveChecks(cluster, this.#ledger)
    cluster.oracles.also(() => {
      this.#hasClockSkew ||= cluster.nodes.some(({ life }) => life !== undefined && life.process.wallOffsetMs !== 0)
    })
  }

  get points(): PointChecks {
    return this.#checks.points
  }

  /** `slower` multiplies the intervals between requests and between faults. */
  async start(slower: number): Promise<void> {
    const cluster = this.#cluster
    const [writer, reader] = [cluster.openClient('archivist'), cluster.openClient('historian')]
    const configs = { [UNLIMITED]: TIERED, [LIMITED]: { ...TIERED, ...pick(this.#chance, LIMITS) }, [LATEST]: COMPACTED }
    for (const topic of TOPICS)
      await cluster.run(writer.tm.admin.createTopic(topic, { partitions: 1, replicas: 3, configs: configs[topic] }))
    // Create the transaction state topic now. The fault model relies on its three replicas.
    await cluster.run(writer.tm.transaction((tx) => tx.send(UNLIMITED, this.#record(UNLIMITED))))
    const producer = writer.tm.producer({ deliveryTimeout: '60s' })
    for (const topic of TOPICS) {
      this.#repeat(writer, slower * 60, async () => {
        const record = this.#record(topic)
        await producer.send(topic, record)
        if (record.value !== null) this.#acknowledged.push(record.value)
      })
      this.#repeat(reader, slower * 700, () => this.#read(reader, topic))
    }
    this.#repeat(writer, slower * 150, () => this.#transact(writer))
    this.#repeat(writer, slower * 700, () => this.#deleteRecords(writer))
    this.#repeat(writer, slower * 500, async () => this.#changeStoreFaults())
  }

  stop(): void {
    this.#isStopped = true
    this.#cluster.bucket.heal()
  }

  /** Waits until everything is archived, also of the topics `others`, and then runs the final checks. */
  async checkFinal(others: readonly string[] = []): Promise<void> {
    const cluster = this.#cluster
    const isIdle = (): boolean => this.#pendingCount === 0 && this.#ledger.partitions.every(({ open }) => open.size === 0)
    if (!(await cluster.until(isIdle, 2 * HEAL_MS * cluster.pace))) throw new Broken('the requests of the archive workload do not end')
    await untilConverged(cluster, TOPICS)
    await this.#checks.checkFinal([...TOPICS, ...others], this.#hasClockSkew)
    const lost = this.#acknowledged.find((value) => !this.#committed.has(value))
    must(lost === undefined, `${lost} was acknowledged, but is not committed`)
    const reader = cluster.openClient('final-historian')
    for (const topic of TOPICS) {
      const ledger = this.#ledgerOf(topic)
      const position = await cluster.run(this.#read(reader, topic), HEAL_MS)
      this.#checkSkipped(ledger, position, ledger.endOffset)
    }
    must(this.#checks.startOf(UNLIMITED) + this.#checks.startOf(LATEST) === 0, 'a topic without retention has lost its first records')
    cluster.oracles.check()
  }

  /** Repeats `work` until the workload stops. It may fail only with the errors of an outage. */
  #repeat({ process }: SimClient, pauseMs: number, work: () => Promise<unknown>): void {
    const { oracles, trace } = this.#cluster
    const failed = (error: unknown): void => {
      const { code, message, retriable } = TidemarkError.from(error)
      trace.say(process.host, `${code}: ${message}`)
      if (error instanceof Broken) oracles.broke(error.message)
      else if (!retriable && code !== 'DELIVERY_TIMED_OUT' && code !== 'TRANSACTION_ABORTED')
        oracles.broke(`a request of ${process.host} has failed with ${code}: ${message}`)
    }
    const again = (): void =>
      void process.timers.after(between(this.#chance, 0, 2 * pauseMs), () => {
        if (this.#isStopped) return
        this.#pendingCount++
        void work()
          .catch(failed)
          .finally(() => {
            this.#pendingCount--
            again()
          })
      })
    again()
  }

  #record(topic: string): { readonly key: string; readonly value: string | null } {
    const isTombstone = topic === LATEST && this.#chance() < 0.3
    return { key: pick(this.#chance, KEYS), value: isTombstone ? null : `archived.${this.#count++}` }
  }

  #decided({ value, place, outcome }: LedgerRecord): void {
    if (outcome !== 'committed' || value === String(null)) return
    must(!this.#committed.has(value), `${value} is committed twice, at ${this.#committed.get(value)} and ${place}`)
    this.#committed.set(value, place)
  }

  async #transact({ tm, process }: SimClient): Promise<void> {
    const declined = new TidemarkError('TRANSACTION_ABORTED', 'the transaction is declined')
    let values: string[] = []
    const work = async (tx: Transaction): Promise<void> => {
      values = []
      for (let left = 3; left > 0; left--) {
        const topic = pick(this.#chance, TOPICS)
        const record = this.#record(topic)
        await tx.send(topic, record)
        if (record.value !== null) values.push(record.value)
        await sleep(between(this.#chance, 0, 200), process.timers)
      }
      if (this.#chance() < 0.4) throw declined
    }
    await tm.transaction(work, { bufferBytes: 1 })
    this.#acknowledged.push(...values)
  }

  async #deleteRecords({ tm }: SimClient): Promise<void> {
    const cluster = this.#cluster
    const start = this.#checks.startOf(LIMITED)
    const before = Math.floor(between(this.#chance, start, Math.max(start, this.#ledgerOf(LIMITED).stableOffset) + 1))
    await tm.admin.deleteRecords(LIMITED, 0, BigInt(before))
    const leader = cluster.leaderOf(LIMITED)
    const replica = leader && cluster.partitionOf(leader, LIMITED)
    if (replica?.isLeader !== true || replica.leaderEpoch !== cluster.stateOf(LIMITED)?.leaderEpoch) return
    const { logStartOffset } = replica.records
    must(logStartOffset >= before, `the records of ${LIMITED} below ${before} were deleted, but its log starts at ${logStartOffset}`)
  }

  /** Reads a topic from its beginning to its current end. Returns the offset after the last record. */
  async #read({ tm }: SimClient, topic: string): Promise<number> {
    const ledger = this.#ledgerOf(topic)
    let position = 0
    for await (const record of tm.consumer([topic], { start: 'earliest', end: 'now', onOutOfRange: 'earliest', stallTimeout: false })) {
      const [offset, value] = [Number(record.offset), String(record.value)]
      const expected = ledger.records.find((one) => one.offset === offset)
      const what = `a reader gets "${value}" at ${topic}@${offset}`
      must(offset >= position, `${what}, after offset ${position - 1}`)
      must(expected?.value === value && expected.outcome === 'committed', `${what}, but "${expected?.value}" is ${expected?.outcome} there`)
      this.#checkSkipped(ledger, position, offset)
      position = offset + 1
    }
    return position
  }

  /** Checks that a reader may have skipped the offsets from `from` up to `endOffset`. */
  #checkSkipped({ topic, records }: PartitionLedger, from: number, endOffset: number): void {
    if (from === endOffset) return
    const start = Math.max(from, this.#checks.startOf(topic))
    const committed = records.filter(({ offset, outcome }) => offset >= start && outcome === 'committed')
    const isRemoved = (record: LedgerRecord): boolean =>
      topic === LATEST && (record.value === String(null) || committed.findLast(({ key }) => key === record.key) !== record)
    const skipped = committed.find((record) => record.offset < endOffset && !isRemoved(record))
    must(skipped === undefined, `a reader skips the committed record ${skipped?.place}`)
  }

  /** Makes the store healthy, unreliable or unavailable, for all nodes or for one. */
  #changeStoreFaults(): void {
    const { bucket, nodes, trace } = this.#cluster
    const chance = this.#chance
    const rate = pick(chance, [0, 0, 0, 0.1, 0.3, 1])
    const faults = chance() < 0.5 ? STORE_FAULTS : [pick(chance, STORE_FAULTS)]
    const only = chance() < 0.3 ? pick(chance, nodes).host : undefined
    trace.say(
      '!',
      rate === 0 ? 'the store is healthy' : `store faults (${faults.join(', ')}) in ${rate} of the requests of ${only ?? 'all'}`,
    )
    bucket.faultOf = ({ host }) => ((only ?? host) === host && chance() < rate ? pick(chance, faults) : undefined)
  }

  #ledgerOf(topic: string): PartitionLedger {
    return this.#ledger.partitionOf(topic, 0) as PartitionLedger
  }
}
