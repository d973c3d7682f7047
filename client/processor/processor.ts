/** Implements `Processor`. The code that does the work is loaded by `run`. */
import { TidemarkError } from '../../protocol/errors.ts'
import { untilAborted } from '../../protocol/retry.ts'
import { linkAbort } from '../../runtime/abort.ts'
import { checkFunction } from '../arguments.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { refsOf } from '../consumer/consumer.ts'
import { GroupEmitter } from '../group/events.ts'
import { GroupSession } from '../group/session.ts'
import { type GroupSettings, groupSettings } from '../group/settings.ts'
import { subscriptionTo } from '../group/subscription.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { QueueSession } from '../queue/queue.ts'
import type { ReadTopic } from '../topic.ts'
import { transactionRunner } from '../transactions/lazy-runner.ts'
import type { Member } from './member.ts'
import type { AnyOptions, InputRefs } from './plan.ts'
import type { SqliteFiles } from './state-file.ts'
import type { Processor, ProcessorHandlers, ProcessorPartition } from './types.ts'

type AnyTopics = ReadTopic<unknown, unknown> | readonly ReadTopic<unknown, unknown>[]
type AnyHandlers = ProcessorHandlers<unknown, unknown, unknown>

const KNOWN: KnownOptions<AnyOptions> = {
  ...{ group: true, start: true, state: true, time: true, grace: true, idle: true, directory: true },
  ...{ instanceId: true, sessionTimeout: true, stallTimeout: true, filter: true, onDecodeError: true },
}

export interface ProcessorHost {
  readonly opened: (session: QueueSession) => void
  readonly loadFiles: () => Promise<SqliteFiles>
}

export function createProcessor(...parts: ConstructorParameters<typeof GroupProcessor>): Processor<unknown, unknown, unknown> {
  return new GroupProcessor(...parts)
}

class GroupProcessor implements Processor<unknown, unknown, unknown> {
  readonly #client: ClusterClient
  readonly #refs: InputRefs
  readonly #options: AnyOptions
  readonly #settings: GroupSettings
  readonly #host: ProcessorHost
  readonly #closing = new AbortController()
  #member: Member | undefined
  #ended: Promise<void> | undefined

  constructor(client: ClusterClient, topics: AnyTopics, options: AnyOptions, host: ProcessorHost) {
    checkKnown(options, KNOWN, 'a processor')
    const { state, time, grace: _grace, idle: _idle, directory: _directory, ...reading } = options
    if (time !== undefined) checkFunction(time, 'time')
    if (state !== undefined) checkFunction(state.encode, 'the method encode of the codec `state`')
    this.#settings = groupSettings({ ...reading, start: reading.start ?? 'earliest', assignor: 'range', commit: 'manual' })
    this.#refs = refsOf(topics)
    if (this.#refs.size === 0) throw new TidemarkError('USAGE', 'a processor requires at least one topic')
    this.#client = client
    this.#options = options
    this.#host = host
  }

  async run(handlers: AnyHandlers, options: { readonly signal?: AbortSignal } = {}): Promise<void> {
    checkKnown(options, { signal: true }, 'run')
    checkFunction(handlers?.record, 'the handler `record`')
    const missing = handlers.inputs?.find((name) => !this.#refs.has(name))
    if (missing !== undefined) throw new TidemarkError('USAGE', `the join needs topic ${missing}; pass both of its topics to tm.processor`)
    if (this.#ended !== undefined) throw new TidemarkError('USAGE', '`run` was already called on this processor')
    const { signal, release } = linkAbort(this.#closing.signal, this.#client.closed, options.signal)
    const running = this.#client.tracing.detached(() => this.#run(handlers, signal)).finally(release)
    this.#ended = running.catch(() => {})
    this.#host.opened({ ended: this.#ended, close: () => this.close() })
    return running
  }

  partitions(): ProcessorPartition[] {
    return this.#member?.partitions ?? []
  }

  async close(): Promise<void> {
    this.#closing.abort()
    await this.#ended
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #run(handlers: AnyHandlers, signal: AbortSignal): Promise<void> {
    const [{ planOf }, { Member }] = await Promise.all([import('./plan.ts'), import('./member.ts')])
    const [files, runner] = await Promise.all([this.#host.loadFiles(), transactionRunner(this.#client)])
    const emitter = new GroupEmitter()
    const session = new GroupSession(this.#client, subscriptionTo([...this.#refs.values()]), this.#settings, emitter)
    try {
      const plan = await untilAborted(planOf(this.#client, this.#refs, this.#options), signal)
      const member = (this.#member = new Member(
        { plan, handlers, session, runner, files, stallTimeoutMs: this.#settings.stallTimeoutMs },
        signal,
      ))
      for (const event of ['assigned', 'revoked', 'paused'] as const) emitter.on(event, member.wake)
      await untilAborted(session.start('manual'), signal)
      await member.run()
      if (session.reader.failure !== undefined) throw session.reader.failure
    } catch (error) {
      if (!signal.aborted || TidemarkError.from(error).code !== 'CANCELLED') throw error
    } finally {
      await session.close()
    }
  }
}
