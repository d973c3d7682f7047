/** Interprets a thrown value: as the failure reason of a job or dead letter, as the text of a warning, or as an effect of a shutdown. */
import { inspect } from 'node:util'
import { TidemarkError } from '../protocol/errors.ts'
import { boundedStack } from '../protocol/jobs/job-results.ts'
import { isError } from '../runtime/identity.ts'

/** The maximum length of a failure reason. Nodes truncate longer ones. */
const REASON_LENGTH_MAX = 500
const CAUSES_MAX = 5

/** Returns the message of a thrown value. Accepts any value, because handlers can throw values that are not errors. */
export function reasonOf(error: unknown): string {
  if (error === undefined) return ''
  return truncated(isError(error) ? messageOf(error) : typeof error === 'string' ? error : inspect(error, { depth: 1 }))
}

/** The failure reason that is stored with a job or dead letter. It includes the causes, because `fetch` says only "fetch failed". */
export function reasonWithCauses(error: unknown): string {
  return isError(error) ? joined(chainOf(error).map(messageOf)) : reasonOf(error)
}

/** The stack traces of an error and its causes. Long messages are shortened, so that they do not displace the frames. */
export function stackWithCauses(error: unknown): string | undefined {
  const stacks = chainOf(error).flatMap(({ stack, message }) =>
    typeof stack === 'string' ? stack.replace(String(message), truncated) : [],
  )
  return stacks.length === 0 ? undefined : boundedStack(stacks.join('\nCaused by: '))
}

/**
 * Describes an error and its causes for a warning. Omits the parts that tend to quote records: the messages of codecs and of `JSON.parse`,
 * the contents of thrown objects, and all but the first line of a message, after which ORMs list the query parameters.
 */
export function summaryOf(error: unknown): string {
  if (!isError(error)) return typeof error === 'string' ? joined([firstLine(error)]) : `a value of type ${typeof error} was thrown`
  const chain = chainOf(error)
  const codecError = chain.find((one) => TidemarkError.is(one) && one.code === 'SERIALIZATION_FAILED')
  if (codecError !== undefined) return `${codecError.message.split(': ', 1)[0]} was rejected by its codec (SERIALIZATION_FAILED)`
  const text = joined(chain.map((one) => firstLine(withoutJson(messageOf(one)))))
  if (TidemarkError.is(error)) return `${text} (${error.code})`
  const frame = /^ {4}(at (?!.*\bnode:).+:\d+:\d+\)?)$/m.exec(String(error.stack))?.[1]
  return `${error.name}: ${text}${frame === undefined ? '' : `, ${frame}`}`
}

/** Whether the error means that an operation was aborted or its client was closed. During a shutdown, that is not the record's fault. */
export function isInterruption(error: unknown, stopReason: unknown): boolean {
  if (stopReason !== undefined && error === stopReason) return true
  return chainOf(error).some(
    (one) =>
      one === stopReason || one.name === 'AbortError' || (TidemarkError.is(one) && (one.code === 'CANCELLED' || one.code === 'CLOSED')),
  )
}

/** The error and its causes. The cause of an `AggregateError` is its first error. */
export function chainOf(error: unknown): Error[] {
  const chain: Error[] = []
  for (let one = error; isError(one) && chain.length <= CAUSES_MAX; one = one.cause ?? (one as Partial<AggregateError>).errors?.[0])
    chain.push(one)
  return chain
}

function messageOf({ message, name }: Error): string {
  return typeof message === 'string' && message !== '' ? message : name
}

function firstLine(text: string): string {
  return text.trimStart().split('\n', 1)[0] ?? ''
}

/** Skips a message that an earlier one quotes. */
function joined(messages: readonly string[]): string {
  return truncated(messages.reduce((text, message) => (text.includes(message) ? text : `${text}: ${message}`)))
}

function truncated(text: string): string {
  return text.slice(0, REASON_LENGTH_MAX).toWellFormed()
}

function withoutJson(message: string): string {
  return message.includes(' is not valid JSON') ? message.replace(/(Unexpected token |").*/s, 'invalid JSON') : message
}
