/** Writes and reads the output of the jobs of one queue. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type JournalPage, JournalSelection } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { JobOutputWrite } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { checkChunk, outputIdOf } from '../../protocol/journals/entries.ts'
import { keepObserved } from '../../runtime/abort.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { Batches, type CallLimits, Coordinators, JournalReads } from '../journals/journal-calls.ts'
import { encodeChunk, newLeaseToken } from '../journals/output-items.ts'
import type { QueueName } from './types.ts'

/** The approximate size of one write. */
const WRITE_BYTES_MAX = 512 * 1024

const CALLS = new WeakMap<ClusterClient, Map<string, OutputCalls>>()

/** The queues of a connection with the same name share their requests. */
export function outputCallsOf(client: ClusterClient, { topic, group }: QueueName): OutputCalls {
  return CALLS.getOrInsertComputed(client, () => new Map()).getOrInsertComputed(
    `${topic} ${group}`,
    () => new OutputCalls(client, { topic, group }),
  )
}

export class OutputCalls {
  readonly #group: string
  readonly #writes: Batches<JobOutputWrite>
  readonly #reads: JournalReads

  constructor(client: ClusterClient, queue: QueueName) {
    const coordinators = new Coordinators(queue.topic)
    this.#group = queue.group
    this.#writes = new Batches(client, coordinators, (writes, control) => client.call('writeJobOutput', { ...queue, writes }, control))
    this.#reads = new JournalReads(client, coordinators, (cursors, maxWaitMs, control) =>
      client.call('readJobOutput', { ...queue, cursors, maxWaitMs }, control),
    )
  }

  write(write: JobOutputWrite, bytes: number, limits: CallLimits): Promise<unknown> {
    return this.#writes.call(outputIdOf(write.id, this.#group), write, bytes, limits)
  }

  read(id: string, from: number, signal: AbortSignal | undefined, waits: boolean): Promise<JournalPage> {
    const [shardId, cursor] = [outputIdOf(id, this.#group), { id, from, selection: JournalSelection.OUTPUT }]
    return waits ? this.#reads.watch(shardId, cursor, signal) : this.#reads.read(shardId, cursor, { signal })
  }
}

export interface WrittenJob {
  /** `PARTITION-OFFSET`. */
  readonly id: string
  readonly name: string
  readonly attempt: number
  /** Aborts when the job's lease is lost. */
  readonly signal: AbortSignal
}

/** Sends the chunks of one delivery in order, in the background. */
export class OutputWriter {
  readonly #calls: OutputCalls
  readonly #job: WrittenJob
  readonly #lease: number
  readonly #chunks: string[] = []
  #bytes = 0
  #sequence = 0
  #sending: Promise<void> | undefined
  #failure: TidemarkError | undefined

  constructor(client: ClusterClient, queue: QueueName, job: WrittenJob) {
    this.#calls = outputCallsOf(client, queue)
    this.#job = job
    keepObserved(job.signal)
    this.#lease = newLeaseToken(client.runtime.random)
  }

  /** Throws if the chunk is invalid, or an earlier one was refused. */
  write(chunk: unknown): void {
    if (this.#failure !== undefined) throw this.#failure
    const json = encodeChunk(chunk, this.#job.name)
    this.#bytes += checkChunk(json, this.#bytes, this.#job.name)
    this.#chunks.push(json)
    this.#sending ??= this.#send()
  }

  /** Resolves when all chunks are durable. */
  async flush(): Promise<void> {
    await this.#sending
    if (this.#failure !== undefined) throw this.#failure
  }

  async #send(): Promise<void> {
    const { id, attempt, signal } = this.#job
    try {
      // Let the chunks of this turn share a write.
      await Promise.resolve()
      while (this.#chunks.length > 0) {
        let bytes = 0
        const end = this.#chunks.findIndex(({ length }) => (bytes += 3 * length + 8) > WRITE_BYTES_MAX)
        const chunks = this.#chunks.splice(0, end < 0 ? this.#chunks.length : end + 1)
        const write = { id, attempt, lease: this.#lease, sequence: ++this.#sequence, chunks }
        await this.#calls.write(write, bytes, { signal, timeoutMs: Number.POSITIVE_INFINITY })
      }
    } catch (error) {
      this.#failure = TidemarkError.from(error)
    }
    this.#sending = undefined
  }
}
