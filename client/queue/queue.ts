/** A topic that is read as a queue: each record is a job, which one worker of the group has at a time. */
import { TidemarkError } from '../../protocol/errors.ts'
import { emitWarning } from '../../runtime/node.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { cancelled } from '../../protocol/retry.ts'
import { type ReadTopic, refOf, type TopicRef } from '../topic.ts'
import { ReceiveSession } from './receive-session.ts'
import { checkQueue, receiveSettings, workSettings } from './settings.ts'
import type { JobHandler, QueueOptions, ReceivedJob, ReceiveOptions, WorkOptions } from './types.ts'
import { PATIENCE_MS, WorkSession } from './work-session.ts'
import type { WorkerSettings } from './worker.ts'

/** What ends with the connection. */
export interface QueueSession {
  readonly ended: Promise<void>
  close(): Promise<void>
}

/** A topic as a queue, made by `queue` of a connection. Any number of workers may share its jobs, also in one process. */
export class Queue<K, V> {
  readonly #client: ClusterClient
  readonly #ref: TopicRef<K, V, never, never>
  readonly #options: QueueOptions
  readonly #opened: (session: QueueSession) => void

  constructor(client: ClusterClient, topic: ReadTopic<K, V>, options: QueueOptions, opened: (session: QueueSession) => void) {
    this.#client = client
    this.#ref = refOf(topic)
    checkQueue(options)
    this.#options = options
    this.#opened = opened
  }

  /** The id of the group. */
  get group(): string {
    return this.#options.group
  }

  /**
   * Calls `handler` for each job. Resolves when `signal` or the end of the connection has ended it: handlers have finished, and others may
   * have what was not begun. Rejects with what retries cannot solve; a handler that throws is no such thing.
   */
  async work(handler: JobHandler<K, V>, options: WorkOptions<K, V> = {}): Promise<void> {
    // Otherwise every job would fail, and soon be a dead letter.
    if (typeof handler !== 'function') throw new TidemarkError('USAGE', 'work needs a function that handles a job')
    const settings = { ...workSettings(options), ...this.#common(options), patienceMs: PATIENCE_MS }
    const { signal, onError } = options
    const session = new WorkSession(this.#client, this.#ref, handler, { settings, onError })
    this.#opened(session)
    const stop = (): void => void session.close()
    if (signal?.aborted) stop()
    signal?.addEventListener('abort', stop, { once: true })
    try {
      await session.run()
    } finally {
      signal?.removeEventListener('abort', stop)
    }
  }

  /**
   * Yields one job after the other, which the application settles itself. Leaving the loop gives back what was taken ahead. Ends when the
   * connection closes. Throws `CANCELLED` when `signal` aborts, and what retries cannot solve.
   */
  async *receive(options: ReceiveOptions = {}): AsyncGenerator<ReceivedJob<K, V>, void, undefined> {
    const taking = receiveSettings(options)
    const { signal } = options
    const session = new ReceiveSession(this.#client, this.#ref, { ...taking, ...this.#common(options), patienceMs: taking.leaseMs })
    this.#opened({ ended: session.ended, close: () => session.close().then(() => session.end()) })
    const stop = (): void => void session.close()
    if (signal?.aborted) stop()
    signal?.addEventListener('abort', stop, { once: true })
    try {
      await session.start()
      for (let job = await session.next(); job !== undefined; job = await session.next()) yield job
      if (signal?.aborted) throw cancelled(signal)
    } finally {
      signal?.removeEventListener('abort', stop)
      await session.close()
    }
  }

  #common({
    onWarning = emitWarning,
  }: Pick<ReceiveOptions, 'onWarning'>): Pick<WorkerSettings, 'group' | 'topic' | 'fromEnd' | 'onWarning'> {
    return { group: this.group, topic: this.#ref.name, fromEnd: this.#options.start === 'latest', onWarning }
  }
}
