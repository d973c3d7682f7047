/** Builds the `run` that a workflow's function receives. Each method checks its arguments, and requests a step. */
import { isDate } from 'node:util/types'
import { TidemarkError } from '../../protocol/errors.ts'
import type { RunStarted } from '../../protocol/gen/tidemark/v1/journals.ts'
import { checkChunk, chunkEntry } from '../../protocol/journals/entries.ts'
import { DELAY_MAX_MS } from '../../protocol/records/delays.ts'
import { type Duration, parseDuration } from '../../protocol/text/units.ts'
import { checkName } from '../../protocol/workflows/runs.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { argumentError, checkFunction, isObject } from '../arguments.ts'
import { encodeChunk } from '../journals/output-items.ts'
import { checkKnown } from '../known-options.ts'
import { JOB_CLIENTS } from '../queue/job-client.ts'
import { Reject } from '../queue/reject.ts'
import { workSettings } from '../queue/settings.ts'
import type { CodecOption } from '../topic.ts'
import type { Transaction } from '../transactions/types.ts'
import type { Attempts } from './attempts.ts'
import { checkCodec, checkVersion, JSON_CODEC, Values } from './definition.ts'
import { MESSAGES, type Messages } from './messages.ts'
import { never, type Operation, type Plan, type RetryPolicy, StepPromise } from './operation.ts'
import { CANCEL_PREFIX, type Outcome, UNDO_PREFIX } from './replay.ts'
import type { Steps } from './steps.ts'
import type { Run, StepContext, StepOptions, UndoOptions, WaitOptions, WorkflowWorkOptions } from './types.ts'

export interface RunParts {
  readonly id: string
  readonly messages: Messages
  readonly steps: Steps
  readonly attempts: Attempts
  readonly options: Pick<WorkflowWorkOptions, 'retry' | 'timeout'>
  readonly policy: RetryPolicy
  readonly continueAs: (next: () => Promise<RunStarted>) => void
}

/** The length at which the ids and step names in the id of a child are cut. */
const CHILD_PART_MAX = 30

/** The methods are bound, because functions destructure their run. */
export function runObject(parts: RunParts): Run {
  const run = new RunMethods(parts)
  const { id, steps } = parts
  return {
    id,
    startedAt: steps.replay.start.startedMs,
    step: (name: string, work: (context: StepContext) => unknown, options = {}) => run.request(name, () => run.step(name, work, options)),
    sleep: (name, time) => run.request(name, () => run.sleep(time)),
    waitFor: (event: string, options: WaitOptions = {}) => run.request<never>(options?.name ?? event, () => run.waitFor(event, options)),
    race: (name, branches) => run.race(name, branches),
    call: (name: string, target: object, value: unknown, options = {}) => run.request(name, () => run.call(name, target, value, options)),
    send: (name, topic, records) => run.request(name, () => run.committed('send', (tx) => tx.send(topic, records).then(() => undefined))),
    write: (chunk) => run.write(chunk),
    continueAs: (input, options = {}) => run.continueAs(input, options),
  }
}

class RunMethods {
  readonly #parts: RunParts
  #writeCount = 0

  constructor(parts: RunParts) {
    this.#parts = parts
  }

  /** A mistake stops the run. The function cannot catch it. */
  request<T>(name: string, planOf: () => Plan): Promise<T> {
    const { steps } = this.#parts
    try {
      checkName(name, `${steps.runName}: the name of a step`, 'USAGE')
      for (const prefix of [UNDO_PREFIX, CANCEL_PREFIX])
        if (name.startsWith(prefix)) throw new TidemarkError('USAGE', `its name begins with ${prefix}, which is reserved`)
      this.#checkOutsideSteps()
      return steps.request(name, planOf()).promise as Promise<T>
    } catch (error) {
      return this.#stop(error, typeof name === 'string' ? name.slice(0, 256) : '')
    }
  }

  step(name: string, work: (context: StepContext) => unknown, options: StepOptions<never> & { readonly codec?: CodecOption }): Plan {
    const { messages, steps } = this.#parts
    checkFunction(work, 'its second argument')
    checkKnown(options, { retry: true, timeout: true, undo: true, codec: true }, 'run.step')
    const { codec = JSON_CODEC, retry, timeout } = options
    checkCodec(codec, 'its result')
    if (retry !== undefined && !isObject(retry)) throw argumentError('retry', retry, 'an object such as { attempts: 1 }')
    const values = new Values(messages.calls.client, codec, `${messages.calls.topic}.${name}`)
    const subject = `the result of step ${name} of ${steps.runName}`
    const { options: worker, policy } = this.#parts
    const own =
      retry === undefined && timeout === undefined
        ? undefined
        : { ...worker, ...(timeout !== undefined && { timeout }), retry: { ...worker.retry, ...retry } }
    return {
      ...{ kind: 'step', policy: own === undefined ? policy : workSettings(own), work, undo: undoOf(options) },
      encode: (result) => values.encode(result, subject),
      decode: ({ value }) => values.decode(value, subject),
    }
  }

  sleep(time: Duration | Date): Plan {
    if (!isDate(time) && (typeof time === 'string' ? /^\d{4}-/.test(time) : typeof time !== 'number'))
      throw argumentError('its second argument', time, 'a duration or a Date; a step returns a date as text, so pass new Date(text)')
    if (isDate(time) && Number.isNaN(time.getTime())) throw new TidemarkError('USAGE', 'its date is invalid')
    const wait = isDate(time) ? { untilMs: Math.max(0, time.getTime()) } : { delayMs: waitMs(time, 'the duration') }
    return { kind: 'sleep', policy: this.#parts.policy, wait }
  }

  waitFor(event: string, options: WaitOptions): Plan {
    const { messages, steps, policy } = this.#parts
    checkKnown(options, { name: true, timeout: true }, 'run.waitFor')
    const values = messages.eventValues(event, `step ${options.name ?? event} of ${steps.runName}`)
    const delayMs = options.timeout === undefined ? undefined : waitMs(options.timeout, 'timeout')
    const subject = `the event ${event} in step ${options.name ?? event} of ${steps.runName}`
    const decode = async (outcome: Outcome): Promise<unknown> =>
      outcome.event === undefined ? { timedOut: true } : { timedOut: false, value: await values.decode(outcome.value, subject) }
    return { kind: 'event', policy, wait: { event, delayMs }, decode }
  }

  call(name: string, target: object, value: unknown, { undo, ...options }: UndoOptions<never>): Plan {
    const { id, messages, steps } = this.#parts
    const [child, jobs] = [MESSAGES.get(target), JOB_CLIENTS.get(target)]
    if (jobs !== undefined) {
      if ('id' in options || 'signal' in options) throw new TidemarkError('USAGE', 'the job of a call takes neither id nor signal')
      const plan = this.committed('call', async (tx) => ({ job: await tx.add(target as never, value, options) }))
      return { ...plan, undo: undoOf({ undo }), decode: (outcome) => jobs.decodeResult(outcome.value) }
    }
    if (child === undefined) throw argumentError('its second argument', target, 'a queue from tm.queue(), or a workflow from tm.workflow()')
    checkKnown(options, {}, 'the call of a workflow')
    const plan = this.committed('call', async (tx) => {
      const childId = [...[id, name].map((part) => Array.from(part).slice(0, CHILD_PART_MAX).join('')), child.newId().slice(0, 12)].join(
        '.',
      )
      const message = await child.start(value, { id: childId }, { workflow: messages.calls.workflow, id, step: name })
      tx.ack(child.calls.enlistable(message) as never)
      return { child: { workflow: child.calls.workflow, id: childId } }
    })
    const subject = `the result of step ${name} of ${steps.runName}`
    return { ...plan, undo: undoOf({ undo }), decode: (outcome) => child.result.decode(outcome.value, subject) }
  }

  committed(kind: 'send' | 'call', commit: (tx: Transaction) => ReturnType<NonNullable<Plan['commit']>>): Plan {
    return { kind, policy: this.#parts.policy, commit }
  }

  race<T>(name: string, branches: Readonly<Record<string, PromiseLike<unknown>>>): Promise<T> {
    const { steps, policy } = this.#parts
    const winnerOf = ({ value }: Outcome): string => JSON.parse(String(value)) as string
    const decode = (outcome: Outcome): string => {
      if (Object.hasOwn(branches, winnerOf(outcome))) return winnerOf(outcome)
      throw new TidemarkError('USAGE', `step ${name} of ${steps.runName} was won by ${winnerOf(outcome)}, which is no longer a branch`)
    }
    const won = this.request<string>(name, () => {
      checkBranches(branches)
      return { kind: 'race', policy, decode }
    })
    const operation = won instanceof StepPromise ? won.operation : undefined
    if (operation === undefined) return never()
    let isDecided = false
    const decide = (winner: string): void => {
      const outcome = steps.replay.outcomes.get(name)
      if (isDecided || (outcome === undefined ? steps.isUndoing : winnerOf(outcome) !== winner)) return
      isDecided = true
      if (outcome === undefined) steps.record(steps.endEntry(operation, { value: Buffer.from(JSON.stringify(winner)) }))
      for (const [branch, promise] of Object.entries(branches)) if (branch !== winner && promise instanceof StepPromise) this.#lose(promise)
    }
    for (const [branch, promise] of Object.entries(branches))
      promise.then(
        () => decide(branch),
        () => decide(branch),
      )
    return won.then(async (winner) => ({ winner, value: await branches[winner] }) as T)
  }

  write(chunk: unknown): void {
    const { steps, attempts } = this.#parts
    const attempt = attempts.current
    // The chunks outside of steps have no names, so a replay skips as many as were written.
    if (attempt === undefined ? this.#writeCount++ < steps.replay.writeCount || steps.isUndoing : attempt.isOver) return
    const step = attempt?.operation.name ?? ''
    try {
      const owner = step === '' ? steps.runName : `step ${step} of ${steps.runName}`
      const json = encodeChunk(chunk, owner)
      checkChunk(json, steps.replay.outputBytes, owner)
      if (steps.fault === undefined || steps.isUndoing) steps.record(chunkEntry(json, step))
    } catch (error) {
      steps.stop({ error, step })
    }
  }

  continueAs(input: unknown, options: { readonly version?: number }): Promise<never> {
    const { messages, steps, continueAs } = this.#parts
    try {
      this.#checkOutsideSteps()
      checkKnown(options, { version: true }, 'run.continueAs')
      const version = checkVersion(options.version ?? (messages.definition?.version as number))
      // An event that the function has not received belongs to the next generation.
      for (const operation of steps.all.values()) this.#abandon(operation)
      continueAs(async () => ({
        ...steps.replay.start,
        version,
        input: await messages.input.encode(input, `the next input of ${steps.runName}`),
      }))
      return never()
    } catch (error) {
      return this.#stop(error, '')
    }
  }

  #lose({ operation }: StepPromise<unknown>): void {
    if (operation === undefined) return
    operation.isLoser = true
    const problem = 'it is awaited after it has lost a race; call waitFor again, with a new name'
    if (this.#abandon(operation)) operation.onAwait = () => void this.#stop(new TidemarkError('USAGE', problem), operation.name)
  }

  /** Closes a wait for an event that is not delivered. Returns false for any other step. */
  #abandon(operation: Operation): boolean {
    if (operation.plan.kind !== 'event' || operation.state === 'delivered' || operation.state === 'abandoned') return false
    operation.state = 'abandoned'
    if (!this.#parts.steps.isUndoing) this.#parts.steps.close(operation.name)
    return true
  }

  #checkOutsideSteps(): void {
    const outer = this.#parts.attempts.current
    if (outer?.isOver === false)
      throw new TidemarkError('USAGE', `it is requested inside step ${outer.operation.name}, which a replay does not call; move it out`)
  }

  #stop(caught: unknown, step: string): Promise<never> {
    const { steps, attempts } = this.#parts
    const message = thrownMessage(caught)
    const named = message.includes(steps.runName) ? message : `${step === '' ? '' : `step ${step} of `}${steps.runName}: ${message}`
    const error = new TidemarkError(TidemarkError.is(caught) ? caught.code : 'USAGE', named)
    const outer = attempts.current
    // A run that is being undone cannot stop, so its undo fails instead.
    const isInUndo = outer?.isOver === false && outer.operation.plan.kind === 'undo'
    if (!isInUndo) steps.stop({ error, step })
    if (outer?.isOver !== false) return never()
    // The run cannot stop until the outer step has returned.
    const refusal = Promise.reject(isInUndo ? new Reject(named) : error)
    refusal.catch(() => {})
    outer.isVoid = !isInUndo
    return refusal
  }
}

function undoOf({ undo }: { readonly undo?: Plan['undo'] }): Plan['undo'] {
  if (undo !== undefined) checkFunction(undo, 'its undo')
  return undo
}

function waitMs(duration: Duration, name: string): number {
  const ms = Math.ceil(parseDuration(duration, name))
  if (ms <= DELAY_MAX_MS) return ms
  throw new TidemarkError('USAGE', `${name} is more than ten years; to wait until a time, pass a Date to run.sleep`)
}

function checkBranches(branches: unknown): void {
  const promises = isObject(branches) && !Array.isArray(branches) ? Object.values(branches) : []
  if (promises.some((promise) => typeof promise === 'function'))
    throw new TidemarkError('USAGE', 'one of its branches is a function; call it, and pass its promise')
  if (promises.length === 0 || !promises.every((promise) => isObject(promise) && typeof promise['then'] === 'function'))
    throw argumentError('its second argument', branches, 'an object with a promise for each branch')
  if (promises.some((promise) => promise instanceof StepPromise && promise.operation?.state === 'abandoned'))
    throw new TidemarkError('USAGE', 'one of its branches is a waitFor that has lost another race; call waitFor again, with a new name')
}
