/** Implements `GroupConsumer.run`: calls a handler for each message, concurrently where the ordering allows. */
import { TidemarkError } from '../../protocol/errors.ts'
import { showNumber } from '../arguments.ts'
import type { UndecodableHandler } from '../consumer/messages.ts'
import type { PartitionFetch } from '../consumer/partition-fetch.ts'
import { nextOffsetsOf, type TakenBatch } from '../consumer/reader.ts'
import { checkChoice, checkKnown, type KnownOptions } from '../known-options.ts'
import type { Message } from '../types.ts'
import type { PartitionState, Work } from './partition-state.ts'
import { HandlerPool, type Task } from './handler-pool.ts'
import type { GroupSession } from './session.ts'
import type { Delivery, GroupHandler, RunOptions } from './types.ts'

const KNOWN_OPTIONS: KnownOptions<RunOptions> = { concurrency: true, ordering: true, onFailure: true, signal: true }

/**
 * With `ordering: 'key'`: the number of messages to queue per handler, so that an idle handler is likely to find a key that is not in use.
 * The limit can be exceeded by one batch.
 */
const WAITING_PER_HANDLER = 16

/** What `run` does with each record. */
export interface Processor<K, V> {
  /** Resolves when the work is finished. `handleUndecodable` is set if the record could not be decoded. */
  readonly process: (work: Work, message: Message<K, V>, handleUndecodable: UndecodableHandler | undefined) => void | Promise<void>
  readonly backpressure?: Backpressure
}

/** Holds back fetched records and waiting handlers while the results of earlier ones use too much memory. */
export interface Backpressure {
  readonly isFull: boolean
  mayStart(work: Work): boolean
  onCapacity: () => void
}

/** Calls the handler, whose results are the application's own concern. */
export function plainProcessor<K, V>(session: GroupSession<K, V>, handler: GroupHandler<K, V>): Processor<K, V> {
  return {
    process: (work, message, handleUndecodable) =>
      handleUndecodable === undefined
        ? handler(session.messageOf(work, message), { signal: work.assigned.signal })
        : session.skipUndecodable(work, handleUndecodable),
  }
}

/** Throws `USAGE` for an invalid option. Called before the member joins its group. */
export function checkRunOptions(options: RunOptions, delivery: Delivery): void {
  checkKnown(options, KNOWN_OPTIONS, 'run')
  const { concurrency = 1, ordering = 'partition' } = options
  checkChoice(ordering, ['partition', 'key'], 'ordering')
  checkChoice(options.onFailure ?? 'stop', ['stop', 'dead-letter'], 'onFailure')
  if (!Number.isInteger(concurrency) || concurrency < 1)
    throw new TidemarkError('USAGE', `concurrency is ${showNumber(concurrency)}, expected 1 or more`)
  // At-most-once delivery commits a record before handling it. With key ordering, that commit would also cover earlier records that are
  // still queued.
  if (delivery === 'at-most-once' && ordering === 'key')
    throw new TidemarkError('USAGE', "at-most-once delivery requires ordering 'partition', not 'key'")
}

export async function runHandler<K, V>(
  session: GroupSession<K, V>,
  { process, backpressure }: Processor<K, V>,
  options: RunOptions,
  delivery: Delivery,
): Promise<void> {
  const { concurrency = 1 } = options
  const ordering = options.ordering === 'key' ? 'key' : 'partition'
  session.isOrderedByKey = ordering === 'key'
  const pool = new HandlerPool(concurrency, () => session.reader.wake(), session.slice)
  if (backpressure !== undefined)
    backpressure.onCapacity = () => {
      pool.dispatch()
      session.reader.wake()
    }
  const unsubscribe = session.onPauseChange((isPaused) => pool.setPaused(isPaused))
  let failure: { readonly error: unknown } | undefined
  const fail = (error: unknown): void => {
    if (failure !== undefined) session.warnings.failedWhileClosing(error)
    failure ??= { error }
    pool.clear()
    session.reader.close()
  }
  const hasCapacityFor = (fetch: PartitionFetch): boolean =>
    backpressure?.isFull !== true &&
    (ordering === 'key'
      ? pool.waitingCount < concurrency * WAITING_PER_HANDLER
      : pool.keyCount < concurrency && !pool.hasKey(partitionOrderingKey(fetch)))
  const reading = { canAccept: hasCapacityFor }
  let unkeyedCount = 0
  const orderingKeyOf = (assigned: PartitionState, { rawKey }: Message<K, V>): string => {
    if (ordering === 'partition') return partitionOrderingKey(assigned)
    return rawKey === null ? `any ${unkeyedCount++}` : `${assigned.key} ${rawKey.toString('latin1')}`
  }
  try {
    for (let next = await session.next(reading); next !== undefined; next = await session.next(reading)) {
      const { taken, assigned } = next
      // Skip a batch that a seek has invalidated. Its records would be tracked as pending work and never finish.
      if (!session.isCurrent(taken)) continue
      // Register every message of the batch as pending work before any handler starts, because a handler may seek immediately.
      const planned = Array.from(nextOffsetsOf(taken), ({ message, nextOffset }) => ({
        taken,
        work: assigned.plan(nextOffset, taken.leaderEpoch),
        message,
      }))
      for (const one of planned) {
        const task: Task = () => handle(session, process, one, delivery).catch(fail)
        if (backpressure !== undefined) task.mayStart = () => backpressure.mayStart(one.work)
        pool.add(orderingKeyOf(assigned, one.message), task)
      }
    }
  } catch (error) {
    // If a record cannot be decoded, let the handlers finish the records before it, so that a restart begins at that record.
    if (TidemarkError.is(error) && error.code === 'SERIALIZATION_FAILED') await Promise.race([pool.idle(), session.ended])
    throw error
  } finally {
    unsubscribe()
    pool.clear()
    await session.close()
  }
  if (failure !== undefined) throw failure.error
}

function partitionOrderingKey({ topic, partition }: { readonly topic: string; readonly partition: number }): string {
  return `${topic} ${partition}`
}

async function handle<K, V>(
  session: GroupSession<K, V>,
  process: Processor<K, V>['process'],
  { taken, work, message }: { readonly taken: TakenBatch<K, V>; readonly work: Work; readonly message: Message<K, V> },
  delivery: Delivery,
): Promise<void> {
  if (!session.isCurrent(taken)) {
    session.abandon(work)
    return
  }
  session.begin(work)
  try {
    if (delivery === 'at-most-once') {
      if (!(await session.commitAhead(work))) return
      // One commit response can resume the handlers of all partitions.
      if (session.slice.isSpent()) await session.slice.next()
      if (!session.mayProcess(work)) return
    }
    await process(work, message, taken.undecodable.get(message))
    session.finish(work)
  } catch (error) {
    if (!session.isInterrupted(error, work.assigned.signal)) throw error
  } finally {
    session.abandon(work)
  }
}
