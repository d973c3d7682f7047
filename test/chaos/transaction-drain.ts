/** Ends the transaction workload: stops its clients in the order of the chain, lets their transactions end, and does the final read. */
import { endOf } from './check-order.ts'
import { LiveFollowers } from './followers.ts'
import { HistoryFile, type Seen } from './history.ts'
import { ACCOUNTS_TOPIC, CHAIN_GROUP, CHAIN_QUEUE, historyPartitionOf, TASKS_TOPIC, TRANSACTION_TOPICS } from './topics.ts'
import { until, type World } from './world.ts'

/** The records of each partition, numbered by `historyPartitionOf`. */
type Logs = ReadonlyMap<number, readonly Seen[]>

/** Never rejects. If a step times out, the next one starts anyway, and the checker reports what is missing. */
export async function finishTransactions(world: World, patienceMs: number): Promise<void> {
  const { admin } = world.admin
  let open: readonly string[] = []
  const stopClients = async (kind: string): Promise<void> => {
    await Promise.all(world.clientsOf(kind).map((client) => client.stop('SIGTERM')))
    const hasEnded = async (): Promise<boolean> => (open = await openTransactions(world).catch((error) => [String(error)])).length === 0
    // One hanging transaction is enough to fail the run, so do not wait for it again.
    if (open.length === 0) await until(hasEnded, patienceMs)
  }
  const drainStage = async (topic: string, offsetsOf: () => Promise<readonly (readonly [number, bigint])[]>): Promise<void> => {
    const ends = endsOf(await readLogs(world, [topic], false, patienceMs))
    await until(async () => {
      const reached = new Map((await offsetsOf()).map(([partition, offset]) => [historyPartitionOf(topic, partition), Number(offset)]))
      return [...ends].every(([partition, end]) => (reached.get(partition) ?? 0) >= end)
    }, patienceMs)
  }
  const history = new HistoryFile(world.histories, 'txn-final.1')
  try {
    await stopClients('txn-writer')
    await drainStage(ACCOUNTS_TOPIC, async () => (await admin.groups.offsets(CHAIN_GROUP)).map((one) => [one.partition, one.offset]))
    await stopClients('txn-member')
    await drainStage(TASKS_TOPIC, async () =>
      (await admin.queues.describe({ topic: TASKS_TOPIC, group: CHAIN_QUEUE })).map((one) => [one.partition, one.startOffset]),
    )
    await stopClients('txn-worker')
    const logs = await readLogs(world, TRANSACTION_TOPICS, false, patienceMs)
    for (const [partition, records] of logs) history.write({ op: 'final', partition, records })
    const abortedRecords = countOf(await readLogs(world, TRANSACTION_TOPICS, true, patienceMs)) - countOf(logs)
    history.write({ op: 'transactions', open, abortedRecords })
    const readers = new LiveFollowers(world.histories, /^txn-reader-/)
    await until(async () => readers.behind(endsOf(logs)).length === 0, patienceMs)
  } catch (error) {
    world.nemesis.write({ op: 'not whole', what: `the transaction topics could not be read: ${String(error)}` })
  } finally {
    history.close()
  }
}

/** Describes the unfinished transactions, and the partitions whose last stable offset is behind their high watermark. */
async function openTransactions({ admin: { admin } }: World): Promise<string[]> {
  const { transactions, unavailable } = await admin.transactions.list()
  const offsets = (await Promise.all(TRANSACTION_TOPICS.map((topic) => admin.offsets(topic)))).flat()
  return [
    ...transactions.map(({ id, producerId, epoch, state }) => `${id} (producer ${producerId}, epoch ${epoch}) is ${state}`),
    ...unavailable.map(({ topic, partition, error }) => `${topic}-${partition} cannot be queried: ${error.message}`),
    ...offsets
      .filter(({ highWatermark, lastStableOffset = highWatermark }) => lastStableOffset < highWatermark)
      .map(({ topic, partition, lastStableOffset }) => `${topic}-${partition} is blocked at offset ${lastStableOffset}`),
  ]
}

/** Reads the topics from their start to their current end. Starts again after an error, until `patienceMs` has passed. */
async function readLogs(world: World, topics: readonly string[], uncommitted: boolean, patienceMs: number): Promise<Logs> {
  const logs = new Map<number, Seen[]>()
  let failure: unknown
  const read = async (): Promise<boolean> => {
    logs.clear()
    for await (const message of world.admin.consumer([...topics], { start: 'earliest', end: 'now', uncommitted })) {
      const partition = historyPartitionOf(message.topic, message.partition)
      const records = logs.get(partition) ?? []
      logs.set(partition, records)
      records.push([Number(message.offset), String(message.value)])
    }
    return true
  }
  const onError = (error: unknown): boolean => {
    failure = error
    return false
  }
  if (!(await until(() => read().catch(onError), patienceMs))) throw failure
  return logs
}

function endsOf(logs: Logs): Map<number, number> {
  return new Map(Array.from(logs, ([partition, records]) => [partition, endOf(records)]))
}

function countOf(logs: Logs): number {
  return [...logs.values()].reduce((sum, records) => sum + records.length, 0)
}
