/** Extracts the sends of a history, each with its outcome. */
import type { At, Entry } from './history.ts'

export interface Send {
  readonly process: string
  readonly isIdempotent: boolean
  readonly value: string
  /** The id of the HTTP request that carried the record. */
  readonly request: number | undefined
  readonly ifMatch: At | undefined
  readonly invokedMs: number
  /**
   * `ok`: acknowledged. `fail`: definitely not written. `info`: unknown, which includes a process that exited before the send completed.
   */
  readonly outcome: 'ok' | 'fail' | 'info'
  readonly endedMs: number
  /**
   * The partition and offset at which the record was acknowledged. An upload reports no offset per line, so the record's position in the
   * final log is used, if it is there.
   */
  readonly at: At | undefined
  readonly error: string
}

export interface Sends {
  /** All sends, in the order in which they started. */
  readonly all: readonly Send[]
  readonly byValue: ReadonlyMap<string, Send>
}

/** Pairs the start of each send in a history with its outcome. `history` must be sorted by time. */
export function sendsOf(history: readonly Entry[]): Sends {
  const isIdempotent = new Map<string, boolean>()
  const open = new Map<string, { -readonly [Field in keyof Send]: Send[Field] }>()
  const all: Send[] = []
  let positions: ReadonlyMap<string, At> | undefined
  for (const entry of history) {
    const { process } = entry
    if (entry.op === 'start' && entry.role === 'producer') isIdempotent.set(process, entry.idempotent)
    if (entry.op !== 'send') continue
    const name = `${process} ${entry.id}`
    if (entry.type === 'invoke') {
      const send = {
        process,
        isIdempotent: isIdempotent.get(process) ?? true,
        value: entry.value,
        request: entry.request,
        ifMatch: entry.ifMatch,
        invokedMs: entry.t,
        outcome: 'info' as const,
        endedMs: Number.POSITIVE_INFINITY,
        at: undefined,
        error: '',
      }
      open.set(name, send)
      all.push(send)
      continue
    }
    const send = open.get(name)
    if (send === undefined) throw new Error(`${name} ends a send that did not begin`)
    open.delete(name)
    send.outcome = entry.type
    send.endedMs = entry.t
    if (entry.type === 'ok') send.at = entry.at ?? (positions ??= finalPositions(history)).get(send.value)
    else send.error = entry.error
  }
  return { all, byValue: new Map(all.map((send) => [send.value, send])) }
}

/** The position of each value in the final log. */
export function finalPositions(history: readonly Entry[]): ReadonlyMap<string, At> {
  const positions = new Map<string, At>()
  for (const entry of history)
    if (entry.op === 'final')
      for (const [offset, value] of entry.records) if (!positions.has(value)) positions.set(value, [entry.partition, offset])
  return positions
}
