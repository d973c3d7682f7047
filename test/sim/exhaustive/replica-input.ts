/** The inputs of a node in the replication model. Each is encoded as one number that combines a kind and an argument. */
import { CHARS } from './replica-log.ts'

/**
 * The kinds of input, and the meaning of their numeric argument:
 * - `metadata`: the number of the metadata image to apply.
 * - `append`: the index of the record.
 * - `fetch`, `fetchResponse`, `isrResponse`: the number of the request or response.
 * - `crash`: the log end offset after the crash.
 * - `start`, `startEmpty`: the number of the metadata image in which the restarted node is registered.
 */
export const KINDS = [
  'metadata',
  'append',
  'flush',
  'review',
  'wait',
  'fetch',
  'fetchResponse',
  'isrResponse',
  'crash',
  'start',
  'startEmpty',
] as const
export type Kind = (typeof KINDS)[number]

/** Exclusive upper bound of an input's argument. An input is encoded as `kind * RANGE + argument`. */
const RANGE = 1 << 24

export function inputOf(kind: Kind, argument = 0): number {
  return KINDS.indexOf(kind) * RANGE + argument
}

export function kindOf(input: number): Kind {
  return KINDS[Math.floor(input / RANGE)] as Kind
}

export function argumentOf(input: number): number {
  return input % RANGE
}

export function describeInput(input: number): string {
  const argument = argumentOf(input)
  switch (kindOf(input)) {
    case 'metadata':
      return 'applies the latest metadata'
    case 'append':
      return `appends ${CHARS[argument]}`
    case 'flush':
      return 'flushes'
    case 'review':
      return 'reviews its ISR'
    case 'wait':
      return 'reviews its ISR after a long delay'
    case 'fetch':
      return 'serves a fetch'
    case 'fetchResponse':
      return 'receives a fetch response'
    case 'isrResponse':
      return 'receives the response to its ISR proposal'
    case 'crash':
      return `crashes, leaving its log end offset at ${argument}`
    case 'start':
      return 'restarts'
    case 'startEmpty':
      return 'restarts with an empty disk'
  }
}
