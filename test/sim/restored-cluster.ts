/**
 * Restores a copy of the store into a new node, and checks the topics of `transaction-workload.ts` against the original cluster's ledger.
 *
 * - A restored record is one that the original cluster has committed below the point's offset.
 * - Every record whose outcome was committed below that offset is restored, and every transfer is complete or absent.
 * - The restored group has no members. When the chain is resumed, each input gets exactly one task and one result.
 */
import type { Tidemark } from '../../client/connect.ts'
import type { Transaction } from '../../client/transactions/types.ts'
import { checkLatestValues } from './archive-checks.ts'
import { ARCHIVE_CONFIG } from './archive-workload.ts'
import { SimCluster } from './cluster.ts'
import { Broken, must } from './oracles.ts'
import { HEAL_MS } from './recovery-checks.ts'
import type { StoreCopy } from './point-checks.ts'
import { CHAIN_GROUP, CHAIN_QUEUE, CHAIN_TOPICS } from './transaction-chain.ts'
import type { LedgerRecord, TransactionLedger } from './transaction-ledger.ts'
import { ACCOUNTS, ACTIVITY } from './transaction-transfers.ts'

const [INPUTS, TASKS, RESULTS] = CHAIN_TOPICS

/** The new cluster needs another id, which it derives from its seed. */
const SEED_SHIFT = 0x4000_0000

/** Uploads of the new cluster would only cost CPU time. */
const CONFIG = { archive: { ...ARCHIVE_CONFIG.archive, everyMs: 3_600_000, keptMs: 3_600_000 } }

const POLL_MS = 100

type RestoredRecord = Pick<LedgerRecord, 'place' | 'offset' | 'key' | 'value'>

export async function checkRestore(original: SimCluster, ledger: TransactionLedger, copy: StoreCopy): Promise<void> {
  const print = (line: string): void => original.trace.say('restored', line)
  const cluster = new SimCluster({ seed: original.seed + SEED_SHIFT, nodeCount: 1, config: CONFIG, print })
  cluster.time.nowMs = Math.max(original.time.nowMs, copy.point.timeMs)
  for (const [key, object] of copy.objects) cluster.bucket.objects.set(key, object)
  try {
    await cluster.begin()
    const { tm } = cluster.openClient('restorer')
    const { asOf } = await cluster.run(tm.admin.archive.restoreCluster({ replicas: 1 }))
    must(asOf?.getTime() === copy.point.timeMs, `the point of ${asOf?.toISOString()} is restored`)
    const { members } = await cluster.run(tm.admin.groups.describe(CHAIN_GROUP))
    must(members.length === 0, `the group ${CHAIN_GROUP} has ${members.length} members`)
    await untilStable(cluster)
    await checkTransfers(cluster, tm, ledger, copy)
    for (const topic of CHAIN_TOPICS) checkRecords(topic, await read(cluster, tm, topic), ledger, copy)
    await checkResumedChain(cluster, tm)
  } catch (error) {
    throw new Broken(`in the restore of ${copy.point.key}: ${error instanceof Error ? error.message : String(error)}`)
  }
}

/** Waits until the topics are loaded and have no open transaction. */
async function untilStable(cluster: SimCluster): Promise<void> {
  const unstable = (): string[] =>
    [ACCOUNTS, ACTIVITY, ...CHAIN_TOPICS].filter((topic) =>
      cluster.image.topics.get(topic)?.partitions.some((_, number) => {
        const partition = cluster.partitionOf(cluster.node(1), topic, number)
        return partition?.isLeader !== true || partition.stableOffset < partition.log.logEndOffset
      }),
    )
  if (!(await cluster.until(() => unstable().length === 0, HEAL_MS))) throw new Broken(`transactions stay open in ${unstable().join(', ')}`)
}

async function read(cluster: SimCluster, tm: Tidemark, topic: string): Promise<RestoredRecord[]> {
  const records = await cluster.run(Array.fromAsync(tm.consumer([topic], { start: 'earliest', end: 'now' })))
  return records.map(({ partition, offset, key, value }) => ({
    place: `${topic}-${partition}@${offset}`,
    offset: Number(offset),
    key: String(key),
    value: String(value),
  }))
}

function checkRecords(topic: string, restored: readonly RestoredRecord[], ledger: TransactionLedger, { point }: StoreCopy): void {
  const values = new Map(restored.map(({ place, value }) => [place, value]))
  for (const { partition, records } of ledger.partitions.filter((one) => one.topic === topic)) {
    const endOffset = point.offsetOf(topic, partition)
    for (const { place, offset, value, outcome, decidedOffset } of records) {
      if (outcome !== 'committed' || offset >= endOffset) continue
      must(values.has(place) ? values.get(place) === value : decidedOffset >= endOffset, `the committed record ${place} is missing`)
      values.delete(place)
    }
  }
  must(values.size === 0, `${[...values.keys()].join(', ')} are restored, but were not committed at the point`)
}

async function checkTransfers(cluster: SimCluster, tm: Tidemark, ledger: TransactionLedger, copy: StoreCopy): Promise<void> {
  const postings = await read(cluster, tm, ACCOUNTS)
  checkRecords(ACCOUNTS, postings, ledger, copy)
  const idOf = ({ value }: RestoredRecord): string => value.split(' ')[0] as string
  const transfers = Map.groupBy(postings, idOf)
  for (const [id, own] of transfers) must(own.length === 2, `transfer ${id} has ${own.length} of 2 postings`)
  const activity = ledger.partitionOf(ACTIVITY, 0)?.records.filter((one) => one.outcome === 'committed' && transfers.has(idOf(one)))
  checkLatestValues(ACTIVITY, await read(cluster, tm, ACTIVITY), activity ?? [])
}

async function checkResumedChain(cluster: SimCluster, tm: Tidemark): Promise<void> {
  const failed = (error: unknown): void => cluster.oracles.broke(`a stage of the chain has failed: ${String(error)}`)
  const copyTo =
    (topic: string) =>
    ({ value }: { readonly value: Buffer | null }, { tx }: { readonly tx: Transaction }): Promise<void> =>
      tx.send(topic, { key: `${topic} ${String(value)}`, value: String(value) })
  // The consumer reaches these records after any that it repeats.
  const last = [0, 1].map((partition) => ({ partition, value: `last-${partition}` }))
  await cluster.run(tm.producer().send(INPUTS, last))
  const delivery = 'effectively-once'
  tm.consumer(INPUTS, { group: CHAIN_GROUP, start: 'earliest', delivery }).run(copyTo(TASKS)).catch(failed)
  tm.queue(TASKS, { group: CHAIN_QUEUE })
    .work(copyTo(RESULTS), { delivery, concurrency: 16, retry: { attempts: 100, backoff: '20ms' } })
    .catch(failed)
  const isFinished = async (): Promise<boolean> => {
    const offsets = await cluster.run(tm.admin.groups.offsets(CHAIN_GROUP))
    const endOf = (partition: number) => cluster.partitionOf(cluster.node(1), INPUTS, partition)?.highWatermark
    if (offsets.filter(({ partition, offset }) => Number(offset) === endOf(partition)).length < last.length) return false
    await untilStable(cluster)
    const queues = await cluster.run(tm.admin.queues.describe({ topic: TASKS, group: CHAIN_QUEUE }))
    return queues.every(({ ready, delayed, leased }) => ready + delayed + leased === 0)
  }
  for (const untilMs = cluster.time.nowMs + HEAL_MS; !(await isFinished()); await cluster.advance(POLL_MS))
    must(cluster.time.nowMs < untilMs, 'the resumed chain does not finish')
  await untilStable(cluster)
  const inputs = new Set((await read(cluster, tm, INPUTS)).map(({ value }) => value))
  for (const topic of [TASKS, RESULTS]) {
    const outputs = Map.groupBy(await read(cluster, tm, topic), ({ value }) => value)
    for (const value of inputs.union(outputs)) {
      must(inputs.has(value), `${value} is in ${topic}, but not in ${INPUTS}`)
      must(outputs.get(value)?.length === 1, `${value} is in ${topic} ${outputs.get(value)?.length ?? 0} times`)
    }
  }
}
