/** The names, states and limits of workflows and their runs. */
import { TidemarkError } from '../errors.ts'
import type { RunEnded, RunFailure } from '../gen/tidemark/v1/journals.ts'
import { TOPIC_NAME_MAX_LENGTH, topicNameProblem } from '../naming/names.ts'

const MIB = 1024 * 1024

export const VALUE_BYTES_MAX: number = MIB
export const STEPS_MAX = 10_000
/** The journal of one generation, without its output. */
export const RUN_BYTES_MAX: number = 32 * MIB
export const NAME_BYTES_MAX = 256

export const RUN_STATES = ['waiting', 'running', 'suspended', 'completed', 'failed', 'cancelled', 'undo-failed'] as const

/**
 * `waiting`: it needs a worker. `suspended`: it waits for a time, an event or a call, and holds no worker. `undo-failed`: an undo function
 * has failed.
 */
export type RunState = (typeof RUN_STATES)[number]

const TOPIC_PREFIX = 'workflow.'

/** The settings with which a workflow's topic is created. The hold keeps the records of a schedule until the first worker has started. */
export const WORKFLOW_TOPIC_CONFIG = { 'retention.ms': '1d', 'retention.hold.unfinished': 'true' } as const

/** The name of a workflow's topic, and of its group. Throws `INVALID_TOPIC_NAME`. */
export function topicOfWorkflow(name: string): string {
  const lengthMax = TOPIC_NAME_MAX_LENGTH - TOPIC_PREFIX.length
  const problem = name.length > lengthMax ? `has more than ${lengthMax} characters` : topicNameProblem(name)
  if (problem === undefined) return TOPIC_PREFIX + name
  throw new TidemarkError('INVALID_TOPIC_NAME', `the workflow name ${JSON.stringify(name.slice(0, 80))} ${problem}`, { outcome: 'failed' })
}

/** Undefined if the topic is not that of a workflow. */
export function workflowOfTopic(topic: string): string | undefined {
  return (topic.startsWith(TOPIC_PREFIX) && topic.slice(TOPIC_PREFIX.length)) || undefined
}

export function nameOfRun(workflow: string, id: string): string {
  return `run ${JSON.stringify(id)} of workflow ${workflow}`
}

/** Checks the id of a run or event, or the name of a step or event. `subject` says which. */
export function checkName(text: unknown, subject: string, code: 'USAGE' | 'INVALID_REQUEST'): string {
  if (typeof text === 'string' && text !== '' && Buffer.byteLength(text) <= NAME_BYTES_MAX && !/[\p{Cc}\p{Cs}]/u.test(text)) return text
  const shown = typeof text === 'string' ? JSON.stringify(text.slice(0, 80)) : `of type ${typeof text}`
  const expected = `a text of 1 to ${NAME_BYTES_MAX} bytes without control characters`
  throw new TidemarkError(code, `${subject} is ${shown}, expected ${expected}`, { outcome: 'failed' })
}

/** `subject` names the value and its run. */
export function checkValueSize(value: Uint8Array | undefined, subject: string): void {
  if (value === undefined || value.length <= VALUE_BYTES_MAX) return
  throw new TidemarkError('RESULT_TOO_LARGE', `${subject} has ${value.length} bytes, and the limit is 1 MiB per value`, {
    outcome: 'failed',
  })
}

export function failureOf(message: string, fields: Partial<RunFailure> = {}): RunFailure {
  return { name: 'Error', code: '', stack: '', step: '', ...fields, message }
}

export function endOf(state: RunState, fields: Partial<RunEnded> = {}): RunEnded {
  return { state, error: undefined, retryStep: '', isUndone: false, isKept: false, isHalted: false, unhandledSteps: [], ...fields }
}

/** The error for a run that has finished without a result. Undefined if it has completed. */
export function missingRunResult(workflow: string, id: string, { state, error, isHalted }: RunEnded): TidemarkError | undefined {
  if (state === 'completed') return undefined
  if (state === 'cancelled') return new TidemarkError('JOB_CANCELLED', `${nameOfRun(workflow, id)} was cancelled`)
  const summary = state === 'failed' ? 'has failed' : 'could not be undone'
  const advice = isHalted ? '; retry it after a fix, or cancel it to undo its steps' : ''
  return new TidemarkError('JOB_FAILED', `${nameOfRun(workflow, id)} ${summary}: ${error?.message}${advice}`)
}
