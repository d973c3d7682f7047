/** Starts, cancels, lists and runs message move tasks. All of that happens on the coordinator of partition 0 of the dead-letter queue. */
import type {
  MoveMessagesResponse,
  MoveTask,
  UpdateMoveTasksRequest,
  UpdateMoveTasksResponse,
} from '../../../protocol/gen/tidemark/v1/redrive.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import type { FailingTasks } from '../../limits/failing-tasks.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Sent } from '../../records/method.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import type { QueueRecord, QueueState } from '../state/queue-state.ts'
import type { StepDeps } from './step.ts'
import { activeTaskOf, storeTask, tasksOf } from './task-state.ts'

export type MoveTasksDeps = { readonly failingTasks: FailingTasks } & StepDeps

const TIMEOUT_MS = 20_000

/** The backoff after a step that has failed or made no progress. */
const RETRY_MS = 1000

/** Maximum number of concurrent steps. Each holds its messages in memory. */
const CONCURRENT_MAX = 8

export class MoveTasks {
  readonly #broker: MoveTasksDeps
  /** The earliest time (monotonic) of each queue's next step. */
  readonly #nextStepMs = new WeakMap<QueueState, number>()
  readonly #running = new Set<QueueState>()

  constructor(broker: MoveTasksDeps) {
    this.#broker = broker
  }

  /** Sends the request to the coordinator. The caller must have authorized it. */
  update(request: UpdateMoveTasksRequest): Promise<Sent<UpdateMoveTasksResponse>> {
    const queueId = { group: sqsGroupOf(request.topic), topicId: request.topicId, partition: 0 }
    const options = { timeoutMs: TIMEOUT_MS, retryMs: this.#broker.router.failoverMs }
    return callCoordinator(this.#broker, queueId, 'Redrive/UpdateMoveTasks', request, options)
  }

  updateLocally(request: UpdateMoveTasksRequest): Promise<UpdateMoveTasksResponse> {
    const { topic, topicId } = request
    return this.#broker.queues.coordinator.change(topic, { group: sqsGroupOf(topic), topicId, partition: 0 }, (state) => ({
      records: decideUpdate(state, request),
      respond: () => ({ tasks: [...tasksOf(state)] }),
    }))
  }

  /** Runs the next step of the queue's active task, if it is due. Never rejects. */
  async tick(state: QueueState): Promise<void> {
    const { runtime, view, failingTasks } = this.#broker
    const { clock } = runtime
    const { group, topicId } = state.queueId
    const [topic, startedMs] = [view.image.topicNamesById.get(topicId), clock.monotonic()]
    const isDue = !this.#running.has(state) && startedMs >= (this.#nextStepMs.get(state) ?? 0)
    if (topic === undefined || !isDue || this.#running.size >= CONCURRENT_MAX) return
    this.#running.add(state)
    try {
      this.#nextStepMs.set(state, startedMs + (await this.#step(topic, state)))
      failingTasks.succeeded('message-move', topicId)
    } catch (error) {
      const retryAtMs = clock.monotonic() + RETRY_MS
      this.#nextStepMs.set(state, retryAtMs)
      const isCurrent = (): boolean => this.#running.has(state) || clock.monotonic() < retryAtMs + RETRY_MS
      failingTasks.failed('message-move', { name: `queue ${topic}`, key: topicId, topic, group, isCurrent }, error)
    } finally {
      this.#running.delete(state)
    }
  }

  /** Resolves with the interval between the start of this step and the next. */
  async #step(topic: string, { queueId }: QueueState): Promise<number> {
    const { queues } = this.#broker
    const task = await queues.coordinator.inspect(queueId, ({ state }) => activeTaskOf(state))
    if (task === undefined) return 0
    const request = { topic, topicId: queueId.topicId, task }
    const reached = { ...queueId, partition: task.partition }
    const step = await callCoordinator(this.#broker, reached, 'Redrive/MoveMessages', request, { timeoutMs: TIMEOUT_MS })
    if (task.status === 'RUNNING' && step.count === 0 && step.nextOffset === task.offset && !step.isFatal) return RETRY_MS
    await queues.coordinator.change(topic, queueId, (state) => {
      const current = activeTaskOf(state)
      const isSame = current?.id === task.id && current.movedCount === task.movedCount && current.partition === task.partition
      return { records: isSame ? storeTask(state, afterStep(current, step)) : [], respond: () => undefined }
    })
    return task.rate === 0 ? 0 : (1000 * step.count) / task.rate
  }
}

function decideUpdate(state: QueueState, { topic, start, cancelId }: UpdateMoveTasksRequest): readonly QueueRecord[] {
  const active = activeTaskOf(state)
  if (active !== undefined && active.id === cancelId) return storeTask(state, { ...active, status: 'CANCELLING' })
  if (start === undefined || tasksOf(state).some(({ id }) => id === start.id)) return []
  if (active !== undefined) throw invalidRequest(`queue ${topic} already has an active message move task; wait for it, or cancel it`)
  return storeTask(state, start)
}

function afterStep(task: MoveTask, step: MoveMessagesResponse): MoveTask {
  const failure = step.failure || task.failure
  const partition = task.partition + Number(step.nextOffset === undefined)
  const next = { ...task, partition, offset: step.nextOffset ?? 0, movedCount: task.movedCount + step.count, failure }
  if (task.status === 'RUNNING' && !step.isFatal && partition < task.endOffsets.length) return next
  return { ...next, endOffsets: [], status: task.status === 'CANCELLING' ? 'CANCELLED' : failure === '' ? 'COMPLETED' : 'FAILED' }
}
