/** The calls of one connection about the runs of one workflow. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type JournalChange, type JournalPage, type JournalRecord, JournalSelection } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'
import type { RunAppend, RunMessage } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { sizeOfEntry } from '../../protocol/journals/entries.ts'
import { topicOfWorkflow, WORKFLOW_TOPIC_CONFIG } from '../../protocol/workflows/runs.ts'
import { createTopic } from '../admin/topic-changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { Batches, type CallLimits, Coordinators, JournalReads } from '../journals/journal-calls.ts'
import { ENLIST, type Enlistable, type Enlistment, type TransactionIdentity } from '../transactions/enlistment.ts'

const CALLS = new WeakMap<ClusterClient, Map<string, RunCalls>>()

export function runCallsOf(client: ClusterClient, workflow: string): RunCalls {
  return CALLS.getOrInsertComputed(client, () => new Map()).getOrInsertComputed(workflow, () => new RunCalls(client, workflow))
}

export class RunCalls {
  readonly client: ClusterClient
  readonly workflow: string
  readonly topic: string
  readonly coordinators: Coordinators
  readonly #messages: Batches<RunMessage>
  readonly #records: Batches<RunMessage>
  readonly #appends: Batches<RunAppend>
  readonly #reads: JournalReads
  #creating: Promise<void> | undefined

  constructor(client: ClusterClient, workflow: string) {
    this.client = client
    this.workflow = workflow
    this.topic = topicOfWorkflow(workflow)
    const coordinators = (this.coordinators = new Coordinators(this.topic))
    this.#messages = new Batches(client, coordinators, (messages, control) => client.call('sendToRuns', { workflow, messages }, control))
    this.#records = new Batches(client, coordinators, (messages, control) =>
      client.call('startRecordRuns', { workflow, messages }, control),
    )
    this.#appends = new Batches(client, coordinators, (appends, control) => client.call('appendToRuns', { workflow, appends }, control))
    this.#reads = new JournalReads(client, coordinators, (cursors, maxWaitMs, control) =>
      client.call('readRuns', { workflow, cursors, maxWaitMs }, control),
    )
  }

  /** A start with a version is from code that defines the workflow, so it creates a missing topic. */
  async send(message: RunMessage, limits: CallLimits): Promise<void> {
    const send = (): Promise<unknown> => this.#messages.call(message.id, message, sizeOfMessage(message), limits)
    await ((message.start?.version ?? 0) > 0 ? this.withTopic(send) : send())
  }

  async startRecord(message: RunMessage, limits: CallLimits): Promise<void> {
    await this.#records.call(message.id, message, sizeOfMessage(message), limits)
  }

  append(fields: Partial<RunAppend> & Pick<RunAppend, 'id'>, limits: CallLimits): Promise<JournalChange> {
    const append = { lease: 0, sequence: 0, entries: [], seen: 0, transaction: undefined, runningSteps: [], action: undefined, ...fields }
    const last =
      append.action?.$case === 'end'
        ? append.action.value.result
        : append.action?.$case === 'continue'
          ? append.action.value.input
          : undefined
    const bytes = append.entries.reduce((sum, entry) => sum + sizeOfEntry(entry), last?.length ?? 0)
    return this.#appends.call(append.id, append, bytes, limits)
  }

  page(id: string, from: number, limits: CallLimits): Promise<JournalPage> {
    return this.#reads.read(id, { id, from, selection: JournalSelection.UNSPECIFIED }, limits)
  }

  /** Yields the records from a position up to the end that the journal has at the first read. */
  async *records(id: string, from: number, limits: CallLimits): AsyncGenerator<JournalRecord, void, undefined> {
    for (let next = from, length = Number.POSITIVE_INFINITY; next < length;) {
      const page = await this.page(id, next, limits)
      yield* page.records
      next = page.next
      length = Math.min(length, page.length)
    }
  }

  watch(id: string, from: number | undefined, selection: JournalSelection, signal: AbortSignal | undefined): Promise<JournalPage> {
    return this.#reads.watch(id, { id, from, selection }, signal)
  }

  /** Repeats `call` after creating the workflow's topic, if that is missing. */
  async withTopic<Result>(call: () => Promise<Result>): Promise<Result> {
    try {
      return await call()
    } catch (error) {
      if (TidemarkError.from(error).code !== 'UNKNOWN_TOPIC') throw error
    }
    await (this.#creating ??= this.#createTopic().finally(() => (this.#creating = undefined)))
    return call()
  }

  /** Makes a message part of the transaction that it is added to. */
  enlistable(message: RunMessage): Enlistable {
    return {
      isRunMessage: true,
      [ENLIST]: (enlistments) => {
        if (enlistments.client !== this.client)
          throw new TidemarkError('USAGE', 'a transaction can start and signal only the workflows of the same connection')
        enlistments.of(this, () => new MessageEnlistment(this)).add(message)
      },
    }
  }

  async #createTopic(): Promise<void> {
    try {
      await createTopic(this.client, this.topic, { partitions: 1, configs: WORKFLOW_TOPIC_CONFIG })
    } catch (caught) {
      const { code, message } = TidemarkError.from(caught)
      if (code === 'TOPIC_ALREADY_EXISTS') return
      const problem = `cannot create the topic of workflow ${this.workflow}: ${message}`
      throw new TidemarkError(code, problem, { cause: caught, outcome: 'failed' })
    }
  }
}

function sizeOfMessage({ start, events }: RunMessage): number {
  return events.reduce((sum, { value }) => sum + (value?.length ?? 0), start?.input?.length ?? 0)
}

/** The messages of one transaction to the runs of one workflow. Those to the same run are merged. */
class MessageEnlistment implements Enlistment {
  readonly #calls: RunCalls
  readonly #messages = new Map<string, RunMessage>()

  constructor(calls: RunCalls) {
    this.#calls = calls
  }

  get participant(): ParticipantSet {
    return { group: '', topic: this.#calls.topic, topicId: '', partitions: [], delayedBatches: [], runs: [...this.#messages.keys()] }
  }

  add(message: RunMessage): void {
    const merged = this.#messages.getOrInsert(message.id, { ...message, events: [] })
    merged.start ??= message.start
    merged.checksEvents ||= message.checksEvents
    merged.events.push(...message.events)
  }

  async stage({ producerId, epoch }: TransactionIdentity, signal: AbortSignal): Promise<void> {
    const transaction = { producerId, epoch }
    await Promise.all(this.#messages.values().map((message) => this.#calls.send({ ...message, transaction }, { signal })))
  }
}
