/**
 * The stored state of message move tasks, which redrive an SQS dead-letter queue in the background. The tasks of a queue are in the redrive
 * journal of its partition 0, newest first. Only the newest can be active. Pure.
 */
import { asBuffer } from '../../../protocol/bytes/buffers.ts'
import { type MoveTask, RedriveJournal } from '../../../protocol/gen/tidemark/v1/redrive.ts'
import { emptyMessage } from '../../../protocol/grpc/empty-message.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import { Draft } from '../state/draft.ts'
import type { QueueRecord, QueueState } from '../state/queue-state.ts'

export const TASKS_MAX = 10

/** The highest rate per second, and the size of a step without a rate. */
export const MOVE_RATE_MAX = 500

const STEP_PREFIX = 'sqs-move-task '

const EMPTY_JOURNAL = emptyMessage(RedriveJournal)

/** Every round reads the journal, which rarely changes. */
const journals = new WeakMap<Buffer, RedriveJournal>()

export function tasksOf(state: QueueState): readonly MoveTask[] {
  return journalOf(state).tasks
}

export function activeTaskOf(state: QueueState): MoveTask | undefined {
  const task = tasksOf(state)[0]
  return task?.status === 'RUNNING' || task?.status === 'CANCELLING' ? task : undefined
}

/** The idempotency key of the task's next step. */
export function stepIdOf({ id, movedCount }: MoveTask): string {
  return `${STEP_PREFIX}${id} ${movedCount}`
}

/** Whether a task is writing a batch. The queue leases nothing meanwhile, or a message could be delivered from both queues. */
export function isMovingBatch(state: QueueState): boolean {
  return journalOf(state).pending?.requestId.startsWith(STEP_PREFIX) === true
}

/** Returns the records that store `task` as the newest task. */
export function storeTask(state: QueueState, task: MoveTask): readonly QueueRecord[] {
  const tasks = [task, ...tasksOf(state).filter(({ id }) => id !== task.id)].slice(0, TASKS_MAX)
  const draft = new Draft(state)
  draft.progress.intent = asBuffer(RedriveJournal.encode({ ...journalOf(state), tasks }).finish())
  return draft.records()
}

function journalOf({ progress, queueId }: QueueState): RedriveJournal {
  const intent = progress?.intent
  if (intent === undefined || !queueId.group.startsWith(sqsGroupOf(''))) return EMPTY_JOURNAL
  const journal = journals.get(intent) ?? RedriveJournal.decode(intent)
  journals.set(intent, journal)
  return journal
}
