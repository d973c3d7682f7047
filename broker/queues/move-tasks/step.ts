/** One step of a message move task: redrives the next messages of one partition, on the coordinator of that partition. */
import { batchRecordsMax } from '../../../protocol/jobs/backlog.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { MoveMessagesRequest, MoveMessagesResponse, MoveTask } from '../../../protocol/gen/tidemark/v1/redrive.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import { authorize } from '../../access/access.ts'
import { accessOfOwner } from '../../access/owner-access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { AccessServices } from '../../access/services.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { currentTopic } from '../../records/current-topic.ts'
import { nodeContext } from '../../records/node-context.ts'
import { LetterQueue, queueIdOf, resolvedBy } from '../dead-letters/letter-queue.ts'
import { inPartition, type Letter } from '../dead-letters/page.ts'
import type { PagesDeps } from '../dead-letters/pages.ts'
import { planRedrive } from '../dead-letters/plan.ts'
import { Redrive } from '../dead-letters/redrive.ts'
import { workPermissions } from '../operations/queues.ts'
import { queueKey } from '../state/queue-records.ts'
import { MOVE_RATE_MAX, stepIdOf } from './task-state.ts'

export type StepDeps = PagesDeps & Pick<AccessServices, 'guard' | 'catchUp'>

const STEP_BYTES = 2 * 1024 * 1024

const NO_SOURCE = 'CouldNotDetermineMessageSource: some messages have no source queue; move them with a DestinationArn'

/** Resolves only when no batch is pending, so a task never ends in the middle of one. Repeat a step that rejects. */
export async function moveMessages(broker: StepDeps, { topic, topicId, task }: MoveMessagesRequest): Promise<MoveMessagesResponse> {
  if (task === undefined) throw invalidRequest('task is required')
  // A destination or a permission that this node does not know yet would fail the task.
  await broker.catchUp.requireSync()
  const [deadTopic, group] = [currentTopic(broker.view.image, { name: topic, topicId }), sqsGroupOf(topic)]
  const name = { topic, group, deadTopic, targetGroup: group, partition: task.partition }
  return broker.deadLetters.runSerially(queueKey(queueIdOf(name)), async () =>
    new Step(broker, await LetterQueue.open(broker, name), task).run(),
  )
}

class Step {
  readonly #broker: StepDeps
  readonly #queue: LetterQueue
  readonly #task: MoveTask
  readonly #redrive: Redrive
  readonly #context: RequestContext
  #failure = ''

  constructor(broker: StepDeps, queue: LetterQueue, task: MoveTask) {
    this.#broker = broker
    this.#queue = queue
    this.#task = task
    this.#redrive = new Redrive(broker.deadLetters, queue)
    this.#context = nodeContext(broker, 'message move tasks', { access: accessOfOwner(broker.guard, task) })
  }

  async run(): Promise<MoveMessagesResponse> {
    const [queue, task] = [this.#queue, this.#task]
    await this.#broker.deadLetters.recover(queue)
    const movedCount = (): number => resolvedBy(queue.journal, stepIdOf(task))
    try {
      // A repeated step only reports what its earlier attempt has moved.
      const nextOffset = task.status === 'RUNNING' && movedCount() === 0 ? await this.#moveNext() : task.offset
      return { count: movedCount(), nextOffset, failure: this.#failure, isFatal: false }
    } catch (caught) {
      const { retriable, outcome, message } = TidemarkError.from(caught)
      if (retriable || outcome === 'indeterminate' || queue.journal.pending !== undefined) throw caught
      return { count: movedCount(), nextOffset: task.offset, failure: message, isFatal: true }
    }
  }

  /** Returns the offset at which to continue, or undefined if the partition is complete. */
  async #moveNext(): Promise<number | undefined> {
    const [queue, { offset: from, endOffsets, partition, rate }] = [this.#queue, this.#task]
    authorize(this.#context.access, workPermissions(queue.name))
    const upTo = Math.min(endOffsets[partition] ?? 0, queue.log.stableOffset)
    const scan = await queue.scan({ from, upTo, maxLetters: rate || MOVE_RATE_MAX, maxBytes: STEP_BYTES, isWanted: () => true })
    // Skipping a FIFO message that is in flight would reorder its group.
    const blocker = queue.name.deadTopic.config.sqsQueue === 'fifo' ? scan.letters.find((letter) => queue.isLeased(letter)) : undefined
    let next = blocker?.record.offset ?? scan.upTo
    const movable = scan.letters.filter((letter) => letter.record.offset < next && !queue.isLeased(letter))
    for (const [name, letters] of Map.groupBy(movable, (letter) => this.#destinationOf(letter))) {
      if (name === undefined) this.#failure = NO_SOURCE
      else next = Math.min(next, (await this.#write(name, letters)) ?? next)
    }
    return next < upTo ? next : undefined
  }

  #destinationOf({ origin: { topic, group } }: Letter): string | undefined {
    return this.#task.destination || (group === sqsGroupOf(topic) ? topic : undefined)
  }

  /** Returns the offset of the first letter that is left for the next step, if any. */
  async #write(name: string, letters: readonly Letter[]): Promise<number | undefined> {
    checkIndirect(this.#context.access, 'write', name, 'the destination of a message')
    const destination = this.#broker.view.image.topics.get(name)
    if (destination === undefined || destination.config.sqsQueue === 'none') {
      this.#failure = `AWS.SimpleQueueService.NonExistentQueue: no queue named ${name}`
      return undefined
    }
    const { batches, skipped, cutOffset } = await planRedrive(this.#broker.deadLetters, destination, {
      letters: letters.map((letter) => inPartition(letter, letter.origin.partition % destination.partitions.length)),
      limit: batchRecordsMax(destination.config.backlogMaxRecords),
      isLeased: () => false,
      ignoresRedriveLimit: true,
      group: sqsGroupOf(name),
    })
    if (skipped[0] !== undefined) this.#failure = `some messages cannot be moved to ${name}: ${skipped[0].reason}`
    for (const batch of batches) await this.#redrive.write(this.#context, destination, stepIdOf(this.#task), batch)
    return cutOffset
  }
}
