/** Builds the starts and signals of one workflow, for direct calls, for transactions and for child runs. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RunParent, RunStarted } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { RunMessage } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { checkName, nameOfRun } from '../../protocol/workflows/runs.ts'
import { argumentError } from '../arguments.ts'
import { checkKnown } from '../known-options.ts'
import { JSON_CODEC, Values, type Workflow } from './definition.ts'
import type { RunCalls } from './run-calls.ts'
import type { SignalOptions, StartOptions } from './types.ts'

const TRACE_HEADERS_MAX = 16

export class Messages {
  readonly calls: RunCalls
  readonly input: Values
  readonly result: Values
  /** Undefined if the workflow was opened by its name. */
  readonly definition: Workflow | undefined

  constructor(calls: RunCalls, definition: Workflow | undefined) {
    this.calls = calls
    this.definition = definition
    this.input = new Values(calls.client, definition?.input ?? JSON_CODEC, calls.topic)
    this.result = new Values(calls.client, definition?.result ?? JSON_CODEC, `${calls.topic}.result`)
  }

  /** Throws `USAGE` for an event that the workflow does not declare. `subject` names the run. */
  eventValues(event: string, subject: string): Values {
    const events = this.definition?.events
    checkName(event, `${subject}: the name of an event`, 'USAGE')
    if (events === undefined || Object.hasOwn(events, event))
      return new Values(this.calls.client, events?.[event] ?? JSON_CODEC, `${this.calls.topic}.${event}`)
    const declared = Object.keys(events).join(', ') || 'none'
    throw new TidemarkError('USAGE', `${subject} has no event ${event}; the workflow declares ${declared}`, { outcome: 'failed' })
  }

  async start(input: unknown, options: StartOptions, parent?: RunParent): Promise<RunMessage> {
    checkKnown(options, { id: true }, 'start')
    const id = options.id === undefined ? this.newId() : checkName(options.id, 'the id of a run', 'USAGE')
    const start = this.started(await this.input.encode(input, `the input of ${nameOfRun(this.calls.workflow, id)}`), parent)
    return { id, start, events: [], transaction: undefined, checksEvents: false }
  }

  async signal(id: string, event: string, value: unknown, options: SignalOptions<unknown>): Promise<RunMessage> {
    checkKnown(options, { dedupe: true, start: true }, 'signal')
    const name = nameOfRun(this.calls.workflow, checkName(id, 'the id of a run', 'USAGE'))
    const { dedupe, start } = options
    if (start !== undefined) checkKnown(start, { input: true }, 'the start option of signal')
    // Every event has an id, so that its request can be repeated.
    const eventId = dedupe === undefined ? this.newId() : checkName(dedupe, 'dedupe', 'USAGE')
    const values = this.eventValues(event, name)
    const [bytes, first] = await Promise.all([
      values.encode(value, `the event ${event} for ${name}`),
      start && this.start(start.input, { id }),
    ])
    const events = [{ name: event, id: eventId, value: bytes }]
    return { id, start: first?.start, events, transaction: undefined, checksEvents: this.definition === undefined }
  }

  /** The first entry of a run whose trace begins in the active context. */
  started(input: Buffer | undefined, parent?: RunParent): RunStarted {
    const operation = this.calls.client.tracing.startRun(this.calls.topic)
    const headers = (operation?.headers() ?? []).slice(0, TRACE_HEADERS_MAX).map(([name, text]) => [name, String(text)])
    operation?.succeed()
    const trace = Object.fromEntries(headers) as Record<string, string>
    return { input, version: this.definition?.version ?? 0, parent, trace, startedMs: 0, generation: 0, eventIds: [] }
  }

  newId(): string {
    return this.calls.client.runtime.random.bytes(12).toString('hex')
  }
}

/** The messages of each `WorkflowClient`. */
export const MESSAGES: WeakMap<object, Messages> = new WeakMap()

export function messagesOf(workflow: object, call: string): Messages {
  const messages = MESSAGES.get(workflow)
  if (messages === undefined) throw argumentError(`the first argument of ${call}`, workflow, 'a workflow from tm.workflow()')
  return messages
}
