/**
 * Stores the output of jobs in `__job_output`. The lease of a job is at the coordinator of its queue, which confirms the first write of each
 * delivery. From then on, the journal itself refuses the earlier deliveries. The output is deleted after the job's outcome.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { JournalChange, JournalRecord } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { JobOutputWrite } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { DESCRIBED_JOBS_MAX } from '../../protocol/jobs/job-results.ts'
import { checkChunk, checkChunkText, chunkEntry, outputIdOf, retryMarker } from '../../protocol/journals/entries.ts'
import { JOB_OUTPUT_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import type { Queues } from '../queues/queues.ts'
import type { JobStatus } from '../queues/status/job-status.ts'
import {
  type CoordinatorLease,
  DELETIONS_PER_TICK,
  type JournalServices,
  type JournalShard,
  JournalStore,
  type Owner,
} from './journal-store.ts'
import { Journal } from './journal.ts'

export type JobOutputDeps = JournalServices & { readonly queues: Queues }

/** Output is kept for at least the default retention of results. After that, its job is looked up once an hour. */
const KEPT_MS = 86_400_000
const SWEEP_INTERVAL_MS = 3_600_000

const JOURNAL_BYTES = 300

/** Adding up the node's memory costs more than a write, so a journal does it only after this many records. */
const MEMORY_CHECK_RECORDS = 100

const JOB = /^(0|[1-9]\d{0,8})-(0|[1-9]\d{0,14})$/

export class OutputJournal extends Journal {
  lease = 0
  sequence = 0
  /** The size of the current delivery's output. */
  bytes = 0
  writtenMs = 0

  override get memoryBytes(): number {
    return JOURNAL_BYTES + super.memoryBytes
  }

  protected fold({ position, timeMs, lease, sequence, entries }: JournalRecord): void {
    if (position === 0) this.startedMs = timeMs
    if (position === 0 || lease !== this.lease) this.bytes = 0
    for (const { entry } of entries) if (entry?.$case === 'chunk') this.bytes += Buffer.byteLength(entry.value.json)
    this.lease = lease
    this.sequence = sequence
    this.writtenMs = timeMs
  }
}

interface Sweep {
  nextMs: number
  /** The journals that the current pass has not checked yet. */
  rest: IteratorObject<OutputJournal> | undefined
  isRunning: boolean
}

export class JobOutput {
  readonly journals: JournalStore<OutputJournal>
  readonly #broker: JobOutputDeps
  readonly #sweeps = new WeakMap<JournalShard<OutputJournal>, Sweep>()

  constructor(broker: JobOutputDeps, lease: CoordinatorLease) {
    this.#broker = broker
    this.journals = new JournalStore(broker, lease, {
      ...{ topic: JOB_OUTPUT_TOPIC, noun: 'output', plural: 'outputs', task: 'job-output' },
      create: (key) => new OutputJournal(key),
      activated: (shard) => this.#sweeps.set(shard, { nextMs: 0, rest: undefined, isRunning: false }),
      tick: (shard) => this.#sweep(shard, this.#sweeps.get(shard) as Sweep),
      written: () => {},
    })
  }

  async write(owner: Owner, group: string, { id, attempt, lease, sequence, chunks }: JobOutputWrite): Promise<Partial<JournalChange>> {
    const { partition, offset } = positionOf(id)
    if (lease === 0 || sequence === 0) throw invalidRequest('lease and sequence must be above 0')
    const { shard, key } = this.journals.locate(owner, outputIdOf(id, group))
    const name = `the job ${owner.name}-${partition} at offset ${offset}`
    for (const json of chunks) checkChunkText(json, name)
    const lost = (): TidemarkError => invalidRequest(`${name} is no longer leased to this worker`, 'INVALID_RECORD_STATE')
    const before = shard.entities.get(key)
    const [length, isNew] = [before?.length ?? 0, before?.exists !== true || before.lease !== lease]
    if (isNew) {
      if (sequence !== 1) throw lost()
      const [job] = await this.#broker.queues.jobs.describeNow({ topic: owner.name, group, partition }, { offsets: [offset] })
      if (job !== undefined && job.attempts < attempt && job.state === 'waiting')
        throw new TidemarkError('BUSY', `the queue has not recorded the lease of ${name} yet`, { outcome: 'failed' })
      if (job?.state !== 'running' || job.attempts !== attempt) throw lost()
    }
    return this.journals.change(shard, key, (journal, draft) => {
      const isOwn = journal.exists && journal.lease === lease
      // The confirmation may be older than that of a delivery that has written meanwhile.
      if (!isOwn && journal.length !== length)
        throw new TidemarkError('BUSY', `another delivery of ${name} has written`, { outcome: 'failed' })
      if (isOwn && sequence > journal.sequence + 1) throw lost()
      if (!isOwn || sequence > journal.sequence) {
        if (journal.length % MEMORY_CHECK_RECORDS === 0) this.#broker.stateMemory.checkNew('store the output of a job')
        chunks.reduce((bytes, json) => bytes + checkChunk(json, bytes, name), isOwn ? journal.bytes : 0)
        const marker = isOwn || !journal.exists ? [] : [retryMarker()]
        draft.append([...marker, ...chunks.map((json) => chunkEntry(json))], { lease, sequence, attempt })
      }
      return () => ({ length: journal.length, sequence: journal.sequence })
    })
  }

  close(reason: TidemarkError): void {
    this.journals.close(reason)
  }

  #sweep(shard: JournalShard<OutputJournal>, sweep: Sweep): void {
    const nowMs = this.journals.nowMs()
    if (sweep.isRunning || (sweep.rest === undefined && nowMs < sweep.nextMs)) return
    sweep.rest ??= shard.entities.values()
    const due: OutputJournal[] = []
    for (let count = 0; count < DESCRIBED_JOBS_MAX && due.length < DELETIONS_PER_TICK && sweep.rest !== undefined; count++) {
      const { value: journal } = sweep.rest.next() as IteratorResult<OutputJournal, undefined>
      if (journal === undefined) Object.assign(sweep, { rest: undefined, nextMs: nowMs + SWEEP_INTERVAL_MS })
      else if (this.journals.isOrphaned(journal.topicId)) this.journals.delete(shard, journal)
      else if (journal.exists && nowMs - journal.writtenMs >= KEPT_MS) due.push(journal)
    }
    if (due.length === 0) return
    sweep.isRunning = true
    this.journals.monitor(
      shard,
      this.#deleteExpired(shard, due).finally(() => (sweep.isRunning = false)),
    )
  }

  async #deleteExpired(shard: JournalShard<OutputJournal>, journals: readonly OutputJournal[]): Promise<void> {
    const { view, queues } = this.#broker
    const jobs = journals.map((journal) => {
      const [job = '', ...group] = journal.id.split('/')
      return {
        journal,
        length: journal.length,
        topic: view.image.topicNamesById.get(journal.topicId),
        group: group.join('/'),
        ...positionOf(job),
      }
    })
    for (const same of Map.groupBy(jobs, ({ topic, partition, group }) => `${topic} ${partition} ${group}`).values()) {
      const { topic, group, partition } = same[0] as (typeof jobs)[number]
      if (topic === undefined) continue
      const statuses = await queues.jobs.describeNow({ topic, group, partition }, { offsets: same.map(({ offset }) => offset) })
      const expired = new Set(statuses.filter(hasNoOutcome).map(({ offset }) => offset))
      for (const { journal, offset, length } of same)
        if (expired.has(offset) && journal.length === length) this.journals.delete(shard, journal)
    }
  }
}

function hasNoOutcome({ state }: JobStatus): boolean {
  return state === 'expired' || state === 'finished' || state === 'unknown'
}

function positionOf(job: string): { readonly partition: number; readonly offset: number } {
  const [, partition, offset] = JOB.exec(job) ?? []
  if (offset === undefined) throw invalidRequest(`the job ${JSON.stringify(job.slice(0, 80))} is not named as PARTITION-OFFSET`)
  return { partition: Number(partition), offset: Number(offset) }
}
