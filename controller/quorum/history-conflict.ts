/**
 * Detects a leader whose log contradicts entries that this controller has applied. Pure.
 *
 * Raft rules this out as long as no voter loses its state unnoticed. A data directory that is restored as a whole from a copy of its latest
 * run looks like one that has crashed, and can elect a leader together with a voter that lags. The core would accept that leader's later
 * entries on top of a different history.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Message } from '../raft/messages.ts'
import type { MemoryStorage } from '../raft/storage.ts'
import { isWellFormed } from '../raft/well-formed.ts'

interface Position {
  readonly index: number
  readonly term: number
}

/** Returns the error with which the controller must stop, if any. `term` is its current term, and `applied` its newest applied entry. */
export function historyConflict(message: Message, storage: MemoryStorage, term: number, applied: Position): TidemarkError | undefined {
  const conflict = positionsOf(message).find((entry) => {
    if (entry.index > applied.index) return false
    const own = storage.term(entry.index)
    // The term of a compacted entry is unknown, but terms never decrease along a log.
    return own === undefined ? entry.term > applied.term : entry.term !== own
  })
  // A deposed leader may have entries that were never committed.
  if (conflict === undefined || message.term < term || !isWellFormed(message)) return undefined
  return new TidemarkError(
    'DATA_DIR_INVALID',
    `the metadata of controller ${message.to} conflicts with that of the active controller ${message.from} at the committed entry ${conflict.index}: ` +
      "a controller has voted with a restored data directory. Copy this node's data directory, which may have topics and records that the others lack. " +
      "To continue with the others' metadata, move its controller folder away and start the node with `join`. " +
      "To continue with this node's, stop all nodes, run `tidemark quorum recover` here, and let the others join with empty data directories",
  )
}

/** The entries of the sender's log that a message reveals. */
function positionsOf({ type, index, logTerm, entries, snapshot }: Message): readonly Position[] {
  if (type === 'append') return [{ index, term: logTerm }, ...entries]
  return type === 'snapshot' && snapshot !== undefined ? [snapshot.meta] : []
}
