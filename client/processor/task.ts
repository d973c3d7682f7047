/**
 * The processing of one partition number of all inputs, from its restore until it is revoked or a commit fails. A task never takes a change
 * back. After a failure it is closed, and another one starts from what was committed.
 */
import { join } from 'node:path'
import { TidemarkError } from '../../protocol/errors.ts'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { PROCESSOR_ORIGIN_HEADER } from '../../protocol/records/origins.ts'
import { formatProcessorReport, parseProcessorReport } from '../../protocol/transactions/processor-report.ts'
import { LATEST, listOffsets } from '../consumer/positions.ts'
import { StoredMessage } from '../consumer/messages.ts'
import type { OffsetEnlistment } from '../group/offset-enlistment.ts'
import type { PartitionState } from '../group/partition-state.ts'
import type { GroupSession } from '../group/session.ts'
import { fetchCommitted } from '../group/starting-points.ts'
import type { TransactionBuffer } from '../transactions/buffer.ts'
import type { TransactionRunner } from '../transactions/runner.ts'
import type { Message } from '../types.ts'
import { CHECKPOINT_ID, type Checkpoint, changelogValue, commitIdOf, restore, saveResumeOffset, TERMS_MAX } from './changelog.ts'
import { Context, type ContextHost, TIMER_KIND } from './context.ts'
import { Entries, KeyEntries, parseId, prefixOf } from './entries.ts'
import { type Input, Inputs } from './inputs.ts'
import { Origins, originOf } from './origins.ts'
import { checkKey, type Plan } from './plan.ts'
import { reportRestore } from './restore-reports.ts'
import { type Entry, type SqliteFiles, StateFile } from './state-file.ts'
import type { ProcessorHandlers, ProcessorPartition } from './types.ts'

export interface TaskParts {
  readonly plan: Plan
  readonly handlers: ProcessorHandlers<unknown, unknown, unknown>
  readonly session: GroupSession<unknown, unknown>
  readonly runner: TransactionRunner
  readonly files: SqliteFiles
  readonly stallTimeoutMs: number
  readonly wake: () => void
}

/** How often the offset from which a restart reads the changelog is moved up, and the time of an idle partition is committed. */
const RESUME_INTERVAL_MS = 500
const IDLE_COMMIT_MS = 10_000

const NEW: Checkpoint = { version: 1, count: 0, terms: [], offsets: {}, timeMs: -1, late: 0 }

export class Task implements ContextHost {
  readonly partition: number
  readonly inputs: Inputs
  readonly hasTimerHandler: boolean
  tx: TransactionBuffer
  isReady = false
  /** Names the record or timer whose handler has failed in the previous task. The work before it is committed, and it is tried once more. */
  readonly barrier: string | undefined
  isAtBarrier = false
  /** Whether a handler was called since the last commit, or the nodes still show a restore. */
  #needsCommit = false
  /** The record or the id of the entry whose handler this step has called. */
  #current: Message<unknown, unknown> | string | undefined
  readonly #parts: TaskParts
  readonly #closing = new AbortController()
  #file: StateFile | undefined
  #entries!: Entries
  #committed = NEW
  /** The checkpoint of the commit in progress, and an offset of the changelog that is not beyond it. */
  #committing = { checkpoint: NEW, resumeOffset: 0 }
  #resume = { offset: 0, askedMs: 0 }
  #terms = NEW.terms
  #timeMs = -1
  #origins: Origins | undefined
  readonly #originHeader: HeaderEntry
  /** The time of the cluster, as of this round. */
  #nowMs = 0
  #late = 0
  #stateBytes = 0
  #restoring = 0
  #isHolding = false

  constructor(parts: TaskParts, assigned: readonly PartitionState[], barrier: string | undefined) {
    this.barrier = barrier
    const { plan, handlers, session, runner, wake } = parts
    this.#parts = parts
    this.partition = (assigned[0] as PartitionState).partition
    this.hasTimerHandler = handlers.timer !== undefined
    this.#originHeader = [PROCESSOR_ORIGIN_HEADER, Buffer.from(`${session.calls.group}/${this.partition}`)]
    this.tx = runner.createBuffer(Number.POSITIVE_INFINITY)
    this.inputs = new Inputs(assigned, { ...plan, signal: this.#closing.signal, wake, fail: (error) => session.fail(error) })
  }

  get watermarkMs(): number {
    return this.#timeMs - this.#parts.plan.graceMs
  }

  get isAssigned(): boolean {
    return this.inputs.all.every(({ assigned }) => assigned.state === 'reading')
  }

  get mayCommit(): boolean {
    return this.inputs.all.every(({ assigned }) => assigned.state !== 'over')
  }

  get isClosed(): boolean {
    return this.#closing.signal.aborted
  }

  get hasChanges(): boolean {
    if (!this.isReady || this.#needsCommit) return this.isReady
    const { offsets, timeMs } = this.#committed
    return this.#timeMs - timeMs >= IDLE_COMMIT_MS || this.inputs.all.some(({ assigned, offset }) => offset !== offsets[assigned.topic])
  }

  /** Names what this step has called a handler for. */
  get current(): string | undefined {
    const current = this.#current
    if (current === undefined) return undefined
    return typeof current === 'string'
      ? `the entry ${current}`
      : `the record ${current.topic}-${this.partition} at offset ${current.offset}`
  }

  get isAtRecord(): boolean {
    return typeof this.#current === 'object'
  }

  get memoryBytes(): number {
    return this.#entries.memoryBytes + this.tx.sizeBytes
  }

  get view(): ProcessorPartition {
    const [restoring, watermark] = [this.isReady ? undefined : this.#restoring, this.#timeMs < 0 ? undefined : this.watermarkMs]
    return { partition: this.partition, restoring, watermark, stateBytes: this.#stateBytes, late: this.#late }
  }

  /** Restores the state, and moves the inputs to the offsets that belong to it. */
  async load(): Promise<void> {
    const { plan, session, runner } = this.#parts
    const { client, changelog, directory } = plan
    const { signal } = this.#closing
    const { calls, memberId } = session
    const partitions = this.inputs.all.map(({ assigned }) => assigned)
    let committed = await fetchCommitted(partitions, { calls, memberId, signal })
    signal.throwIfAborted()
    const file = (this.#file = StateFile.open(this.#parts.files, join(directory, changelog.name, `${this.partition}.sqlite`)))
    const log = { client, topic: changelog.name, topicId: changelog.topicId, partition: this.partition, signal }
    const done = new AbortController()
    const { timers } = client.runtime
    const reporting = reportRestore({ session, runner, timers, partitions, committed, left: () => this.#restoring, signal }, done.signal)
    const restoring = restore({ ...log, progress: (left) => (this.#restoring = left) }, file)
    const { checkpoint = NEW, offset } = await restoring.finally(() => done.abort())
    // This waits for the last report to end.
    if (await reporting) committed = await fetchCommitted(partitions, { calls, memberId, signal })
    signal.throwIfAborted()
    this.#needsCommit = committed.some((one) => Number(parseProcessorReport(one?.metadata ?? '')?.restoring) > 0)
    for (const [at, input] of this.inputs.all.entries()) {
      const { topic, partition } = input.assigned
      input.offset = committed[at]?.offset ?? input.assigned.watermark.low
      checkAgreement(plan, checkpoint, input, committed[at]?.metadata ?? '')
      session.reader.seek({ topic, partition, offset: input.offset })
    }
    this.#entries = new Entries(file, changelog.maxMessageBytes)
    this.#committed = { ...checkpoint, offsets: this.#offsets() }
    this.#terms = [...checkpoint.terms, [client.runtime.random.bytes(6).toString('hex'), checkpoint.count + 1] as const].slice(-TERMS_MAX)
    this.#timeMs = checkpoint.timeMs
    this.#origins = checkpoint.originsMs === undefined ? undefined : new Origins(checkpoint.originsMs)
    this.#late = checkpoint.late
    this.#stateBytes = file.sizeBytes
    this.#resume.offset = offset
    this.isReady = true
  }

  /** Call it before a series of steps. */
  readClocks(): void {
    const idleMs = this.#entries.nextDueMs < Number.POSITIVE_INFINITY ? this.inputs.takeIdleMs() : 0
    this.#nowMs = Math.floor(this.#parts.plan.client.runtime.clock.now() + this.inputs.advancedMs)
    const latestMs = Math.max(this.#timeMs, this.#origins?.latestMs ?? -1)
    if (idleMs > 0 && latestMs >= 0) this.#advanceTo(latestMs + idleMs)
    else if (this.#origins !== undefined && latestMs > this.#timeMs && this.inputs.takePeriod()) this.#advanceTo(this.#origins.endPeriod())
  }

  /** Calls one handler. Returns false if there is nothing to do now, or it is at its barrier. It returns a promise only if the handler does. */
  step(): boolean | Promise<boolean> {
    this.#current = undefined
    const earlier = this.#entries.firstDue(this.watermarkMs)
    if (earlier !== undefined) return this.#fire(earlier)
    const input = this.inputs.next(this.#nowMs)
    if (input === undefined) return false
    const [message, timeMs] = [input.head as Message<unknown, unknown>, input.headMs as number]
    checkKey(this.#parts.plan, message)
    // An event cannot have happened after it was sent, so one wrong clock does not make the records of other keys late.
    if (message.value !== null) this.#observe(message, Math.min(timeMs, message.timestamp, this.#nowMs))
    const due = this.#entries.firstDue(this.watermarkMs)
    if (due !== undefined) return this.#fire(due)
    if (!this.#begin(message)) return false
    const { handlers, plan } = this.#parts
    const undecodable = input.batch?.undecodable.get(message)
    const context = new Context(this, new KeyEntries(this.#entries, prefixOf(message.rawKey), plan.codecs), timeMs, message)
    input.advance()
    if (undecodable !== undefined) return ended(context, undecodable())
    return ended(context, message.value === null ? handlers.tombstone?.(message as never, context) : handlers.record(message, context))
  }

  /** While it holds them, the session does not release the partitions, so that finished work is committed first. */
  hold(isHolding: boolean): void {
    if (isHolding === this.#isHolding) return
    this.#isHolding = isHolding
    for (const { assigned } of this.inputs.all)
      if (isHolding) assigned.onWorkStart()
      else assigned.onWorkEnd()
  }

  outputAt(timeMs: number): TransactionBuffer {
    this.tx.derivation = { timeMs, header: this.#originHeader }
    return this.tx
  }

  setAside(message: Message<unknown, unknown>): void {
    const { topic, partition, offset, rawKey: key, raw: value } = message
    const headers = [
      ...StoredMessage.headersOf(message),
      ['tidemark-late', `${topic}-${partition}@${offset} ${message.timestamp}`] as const,
    ]
    this.#late++
    const { tx } = this
    const { derivation } = tx
    tx.derivation = undefined
    void tx.send(this.#parts.plan.lateTopic, { key, value, headers, partition })
    tx.derivation = derivation
  }

  /** Completes the task's part of a transaction. */
  async prepare(): Promise<TransactionBuffer> {
    const { partition, tx } = this
    const file = this.#file as StateFile
    const checkpoint = {
      ...NEW,
      count: this.#committed.count + 1,
      terms: this.#terms,
      offsets: this.#offsets(),
      timeMs: this.#timeMs,
      originsMs: this.#origins?.latestMs,
      late: this.#late,
    }
    const last = { id: CHECKPOINT_ID, dueMs: null, bytes: Buffer.from(JSON.stringify(checkpoint)) }
    const records = [...this.#entries.takeChanges(), last].map(({ id, dueMs, bytes }) => {
      return { key: id, value: bytes && changelogValue(dueMs, bytes), partition }
    })
    file.put(last.id, null, last.bytes)
    this.#committing = { checkpoint, resumeOffset: this.#resume.offset }
    this.#stateBytes = file.sizeBytes
    const { client, changelog } = this.#parts.plan
    tx.derivation = undefined
    await tx.fill(() => client.tracing.suppressed(() => tx.send(changelog.name, records)))
    return tx
  }

  enlist(offsets: OffsetEnlistment): void {
    const commit = commitIdOf(this.#committing.checkpoint)
    const report = { commit, watermarkMs: this.watermarkMs, stateBytes: this.#stateBytes, late: this.#late, restoring: 0 }
    const metadata = formatProcessorReport(report)
    for (const { assigned, offset, leaderEpoch } of this.inputs.all) offsets.add(assigned, offset, leaderEpoch, metadata)
  }

  onCommitted(): void {
    const { plan, runner } = this.#parts
    const { client, changelog } = plan
    const file = this.#file as StateFile
    saveResumeOffset(file, changelog.topicId, this.#committing.resumeOffset)
    file.commit()
    this.#committed = this.#committing.checkpoint
    this.tx = runner.createBuffer(Number.POSITIVE_INFINITY)
    this.#needsCommit = this.isAtBarrier = false
    this.hold(false)
    const nowMs = client.runtime.clock.monotonic()
    if (nowMs - this.#resume.askedMs < RESUME_INTERVAL_MS) return
    this.#resume.askedMs = nowMs
    listOffsets(client, [{ topic: changelog.name, partition: this.partition }], LATEST, this.#closing.signal).then(
      ([offset = 0]) => (this.#resume.offset = Math.max(this.#resume.offset, offset)),
      // A restart then reads more of the changelog.
      () => {},
    )
  }

  /** Discards what is not committed. */
  close(error?: unknown): void {
    this.isReady = false
    this.#closing.abort(new TidemarkError('CANCELLED'))
    this.#file?.close(error)
    this.tx.discard()
    this.hold(false)
  }

  /** Returns false if the changes must be committed first. */
  #begin(current: Message<unknown, unknown> | string): boolean {
    this.#current = current
    this.isAtBarrier = this.barrier !== undefined && this.current === this.barrier && this.hasChanges
    this.#needsCommit ||= !this.isAtBarrier
    return !this.isAtBarrier
  }

  #observe(message: Message<unknown, unknown>, timeMs: number): void {
    const origin = originOf(StoredMessage.headersOf(message))
    if (origin !== undefined) this.#origins ??= new Origins(this.#timeMs)
    if (this.#origins === undefined) this.#advanceTo(timeMs)
    else this.#origins.add(origin ?? message.topic, timeMs)
  }

  #advanceTo(timeMs: number): void {
    if (timeMs > this.#timeMs) this.#timeMs = Math.max(this.#timeMs, Math.min(timeMs, this.#nowMs))
  }

  #fire({ id, dueMs, bytes }: Entry): boolean | Promise<boolean> {
    const { handlers, plan } = this.#parts
    if (!this.#begin(id)) return false
    const { prefix, key: rawKey, slot } = parseId(id)
    const context = new Context(this, new KeyEntries(this.#entries, prefix, plan.codecs), dueMs as number)
    context.entries.setBytes(slot, undefined)
    const isTimer = slot[0] === TIMER_KIND
    if ((isTimer ? handlers.timer : handlers.expired) === undefined)
      throw new TidemarkError(
        'USAGE',
        `the state in ${plan.changelog.name} has ${isTimer ? 'timers' : 'windows'}, but these handlers have none`,
      )
    const call = (key: unknown): unknown =>
      isTimer ? handlers.timer?.({ key, at: context.time }, context) : handlers.expired?.({ key, slot, bytes }, context)
    const key = plan.decodeKey(rawKey)
    return ended(context, key instanceof Promise ? key.then(call) : call(key))
  }

  #offsets(): Record<string, number> {
    return Object.fromEntries(this.inputs.all.map(({ assigned, offset }) => [assigned.topic, offset]))
  }
}

function ended(context: Context, result: unknown): true | Promise<true> {
  const end = (): true => (context.isOver = true)
  return typeof (result as PromiseLike<unknown> | undefined)?.then === 'function' ? Promise.resolve(result).then(end) : end()
}

/** Throws unless the group's offset belongs to the state, or was moved forward to skip records. */
function checkAgreement({ changelog }: Plan, checkpoint: Checkpoint, { assigned, offset }: Input, metadata: string): void {
  const [name, commit] = [`${assigned.topic}-${assigned.partition}`, parseProcessorReport(metadata)?.commit]
  const own = Object.hasOwn(checkpoint.offsets, assigned.topic) ? (checkpoint.offsets[assigned.topic] as number) : 0
  const advice = `to start over, delete topic ${changelog.name} and reset the group's offsets`
  if (commit !== undefined && commit !== commitIdOf(checkpoint))
    throw new TidemarkError('USAGE', `topic ${changelog.name} lacks the state for offset ${offset} of ${name}; restore it, or, ${advice}`)
  if (offset < own)
    throw new TidemarkError(
      'USAGE',
      `the group is at offset ${offset} of ${name}, but its state includes the records up to ${own}; reset it to ${own}, or, ${advice}`,
    )
}
