/** The inputs of a node in the Raft model, and their numeric encoding. */
import type { Entry, Message } from '../../../controller/raft/messages.ts'

const EMPTY_BYTES = new Uint8Array(0)

export const NODES = [1, 2, 3] as const

export type Input =
  /** `tick` advances time by one tick. `campaign` expires the election timeout. */
  | { readonly kind: 'tick' | 'campaign' }
  | { readonly kind: 'propose'; readonly text: string }
  /**
   * The steps in which a node processes the Raft core's output (a `Ready`). `ready` takes the output. `write` persists it and sends the
   * messages that must wait for that. `advance` applies the committed entries.
   */
  | { readonly kind: 'ready' | 'write' | 'advance' }
  /** The process loses all unpersisted state and restarts on the same disk. */
  | { readonly kind: 'crash' }
  | { readonly kind: 'compact' }
  | { readonly kind: 'remove'; readonly nodeId: number }
  | { readonly kind: 'transfer'; readonly to: number }
  | { readonly kind: 'read' }
  /** The transport reports whether a snapshot was delivered. */
  | { readonly kind: 'report'; readonly to: number; readonly isDelivered: boolean }
  | { readonly kind: 'deliver'; readonly message: Message }

/** All inputs except message deliveries. */
const FIXED: readonly Input[] = [
  { kind: 'tick' },
  { kind: 'campaign' },
  { kind: 'ready' },
  { kind: 'write' },
  { kind: 'advance' },
  { kind: 'crash' },
  { kind: 'compact' },
  { kind: 'read' },
  ...['a', 'b', 'c'].map((text): Input => ({ kind: 'propose', text })),
  ...NODES.map((nodeId): Input => ({ kind: 'remove', nodeId })),
  ...NODES.map((to): Input => ({ kind: 'transfer', to })),
  ...[true, false].flatMap((isDelivered) => NODES.map((to): Input => ({ kind: 'report', to, isDelivered }))),
]
const FIRST_MESSAGE = FIXED.length

/** Returns the numeric encoding of an input other than a message delivery. */
export function numberOfInput(target: Input): number {
  const text = JSON.stringify(target)
  const number = FIXED.findIndex((input) => JSON.stringify(input) === text)
  if (number < 0) throw new Error(`no input ${text}`)
  return number
}

export function numberOfArrival(message: number): number {
  return FIRST_MESSAGE + message
}

export function inputOf(number: number, messageOf: (number: number) => Message): Input {
  return FIXED[number] ?? { kind: 'deliver', message: messageOf(number - FIRST_MESSAGE) }
}

export function describeInput(input: Input): string {
  switch (input.kind) {
    case 'tick':
      return 'ticks'
    case 'campaign':
      return 'times out'
    case 'propose':
      return `receives proposal ${input.text}`
    case 'ready':
      return 'takes a Ready'
    case 'write':
      return 'persists the Ready'
    case 'advance':
      return 'advances'
    case 'crash':
      return 'crashes and restarts'
    case 'compact':
      return 'takes a snapshot and compacts'
    case 'remove':
      return `receives a request to remove node ${input.nodeId}`
    case 'transfer':
      return `receives a request to transfer leadership to node ${input.to}`
    case 'read':
      return 'receives a read request'
    case 'report':
      return `is notified that the snapshot for node ${input.to} was ${input.isDelivered ? 'delivered' : 'lost'}`
    case 'deliver':
      return `receives ${describeMessage(input.message)}`
  }
}

/** Formats an entry as its term followed by its payload. */
export function contentOf(entry: Entry): string {
  return `${entry.term}${entry.type === 'normal' ? Buffer.from(entry.data).toString() : ` ${entry.change.type} ${entry.change.nodeId}`}`
}

/** Builds a log entry from its text form, such as `1` or `1 remove 2`. This is the inverse of `contentOf` for entries without data. */
export function entryOf(index: number, content: string): Entry {
  const [term, , removed] = content.split(' ')
  const entry = { index, term: Number(term) }
  if (removed === undefined) return { ...entry, type: 'normal', data: EMPTY_BYTES }
  return { ...entry, type: 'confChange', change: { type: 'remove', nodeId: Number(removed), context: EMPTY_BYTES } }
}

/** Returns a key that is equal for equal messages. */
export function messageText({ type, from, to, ...fields }: Message): string {
  const { term, logTerm, index, commit, entries, reject, rejectHint, snapshot, context } = fields
  const contents = entries.map(contentOf)
  // Include the snapshot's data, because snapshots with the same index and term can differ on different paths of the search.
  const snapshotText = snapshot === undefined ? '' : `${snapshot.meta.index}/${snapshot.meta.term} ${Buffer.from(snapshot.data).toString()}`
  return `${type} ${from}>${to} ${term} ${logTerm} ${index} ${commit} ${contents.join()} ${reject} ${rejectHint} ${snapshotText} ${context}`
}

function describeMessage({ type, from, term, index, logTerm, commit, entries, reject, snapshot }: Message): string {
  const words = [`${type} from ${from} in term ${term}`]
  if (index > 0 || logTerm > 0) words.push(`at ${index}/${logTerm}`)
  if (entries.length > 0) words.push(`entries of terms ${entries.map((entry) => entry.term).join()}`)
  if (commit > 0) words.push(`commit ${commit}`)
  if (reject) words.push('rejected')
  if (snapshot !== undefined) words.push(`snapshot ${snapshot.meta.index}/${snapshot.meta.term}`)
  return words.join(' ')
}
