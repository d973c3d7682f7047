/** `DeleteMessage`, `ChangeMessageVisibility` and their batch forms. */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import { confirmSettlements } from '../../queues/operations/confirm-settlements.ts'
import { settleJobs, type SettleResult } from '../../queues/operations/jobs.ts'
import { blockedJobsError } from '../../queues/operations/receipts.ts'
import type { Settlement, SettlementOutcome } from '../../queues/state/round.ts'
import { batchResponse, entriesOf, type EntryResult, runEntries, singleResponse } from './batches.ts'
import { type Action, type Call, isFifo, queueOf } from './call.ts'
import { invalidParameter, SqsError } from './errors.ts'
import { type Fields, missing } from './fields.ts'
import { decodeHandle, type Handle } from './receipt-handles.ts'

interface Change {
  readonly parameters: readonly string[]
  outcomeOf(entry: Fields): SettlementOutcome
}

interface Entry {
  readonly handle: Handle
  readonly settlement: Settlement
}

export const DELETION: Change = { parameters: ['ReceiptHandle'], outcomeOf: () => ({ kind: 'done' }) }

export const VISIBILITY_CHANGE: Change = {
  parameters: ['ReceiptHandle', 'VisibilityTimeout'],
  outcomeOf(entry) {
    const leaseMs = entry.durationMs('VisibilityTimeout') ?? missing('VisibilityTimeout')
    // A release would undo the receive count.
    return leaseMs > 0 ? { kind: 'extend', leaseMs } : { kind: 'retry', delayMs: 0, reason: 'the visibility timeout was set to 0' }
  },
}

export function settleOne(change: Change): Action {
  return {
    parameters: ['QueueUrl', ...change.parameters],
    run: async (call) => singleResponse(await settle(call, change, [call.fields])),
  }
}

export function settleBatch(change: Change): Action {
  return {
    parameters: ['QueueUrl', 'Entries'],
    async run(call) {
      const entries = entriesOf(call.fields, change.parameters)
      return batchResponse(entries, await settle(call, change, entries))
    },
  }
}

async function settle(call: Call, change: Change, entries: readonly Fields[]): Promise<EntryResult[]> {
  const queue = await queueOf(call)
  const parse = (entry: Fields): Entry => {
    const handle = decodeHandle(entry.requiredText('ReceiptHandle'))
    if (handle.topicId !== queue.topicId) throw new SqsError('ReceiptHandleIsInvalid', 'the ReceiptHandle belongs to another queue')
    return { handle, settlement: { offset: handle.offset, attempt: handle.attempt, outcome: change.outcomeOf(entry) } }
  }
  return runEntries(entries, parse, async (valid) => {
    const results = new Map<Entry, EntryResult>()
    const send = async (own: Entry[]): Promise<void> => {
      const settlements = own.map(({ settlement }) => settlement)
      const result = await settleLeases(call, queue, (own[0] as Entry).handle, settlements).catch((error: unknown) => SqsError.from(error))
      for (const entry of own) results.set(entry, result instanceof SqsError ? result : resultOf(call, queue, entry.settlement, result))
    }
    await Promise.all(Array.from(Map.groupBy(valid, ({ handle }) => `${handle.partition} ${handle.worker}`).values(), send))
    return valid.map((entry) => results.get(entry) as EntryResult)
  })
}

/** Settles leases of one worker and partition. A FIFO queue reports a failed deletion, so it must know the outcome after a failover. */
async function settleLeases(
  { broker, context }: Call,
  queue: TopicMetadata,
  { worker, partition }: Handle,
  settlements: readonly Settlement[],
): Promise<SettleResult> {
  const name = { topic: queue.name, group: sqsGroupOf(queue.name) }
  const result = await settleJobs(context, broker, { ...name, worker }, partition, settlements)
  return isFifo(queue) ? confirmSettlements(context, broker, { ...name, partition, purpose: 'SQS deletions' }, result) : result
}

function resultOf({ broker }: Call, queue: TopicMetadata, { offset, attempt, outcome }: Settlement, result: SettleResult): EntryResult {
  const isIn = (list: readonly Settlement[]): boolean => list.some((one) => one.offset === offset && one.attempt === attempt)
  if (isIn(result.blocked)) return SqsError.from(blockedJobsError())
  if (!isIn(result.lost)) return {}
  // Such a request ends the lease itself: it finishes a cancelled job, and its first attempt may have succeeded before a failover.
  if (outcome.kind !== 'extend' && (isIn(result.cancelled) || result.isIndeterminate)) return {}
  broker.counters.sqsStaleReceiptCount++
  if (outcome.kind === 'done' && !isFifo(queue)) return {}
  const cause = isFifo(queue) ? 'its visibility timeout has ended' : 'it was received again'
  return invalidParameter(`The receipt handle has expired: the message is no longer in the queue, or ${cause}`)
}
