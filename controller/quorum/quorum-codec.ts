/** Serializes Raft entries, messages and snapshots for the store and the network. */
import { detachSlice } from '../../protocol/bytes/buffers.ts'
import { asField, encodedField } from '../../protocol/grpc/encoded-fields.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import {
  type QuorumChange,
  QuorumChangeType,
  QuorumEntry,
  type QuorumMessage,
  QuorumMessageType,
  QuorumSnapshot,
} from '../../protocol/gen/tidemark/v1/quorum.ts'
import { VoterDescription as Voter } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { QuorumSender } from './quorum-transport.ts'
import type { ConfChange, Entry, Message, MessageType, Snapshot } from '../raft/messages.ts'
import type { QuorumVoter } from '../requests/requests.ts'

const TYPE_NUMBERS: Readonly<Record<MessageType, QuorumMessageType>> = {
  vote: QuorumMessageType.VOTE,
  voteResponse: QuorumMessageType.VOTE_RESPONSE,
  preVote: QuorumMessageType.PRE_VOTE,
  preVoteResponse: QuorumMessageType.PRE_VOTE_RESPONSE,
  append: QuorumMessageType.APPEND,
  appendResponse: QuorumMessageType.APPEND_RESPONSE,
  heartbeat: QuorumMessageType.HEARTBEAT,
  heartbeatResponse: QuorumMessageType.HEARTBEAT_RESPONSE,
  snapshot: QuorumMessageType.SNAPSHOT,
  timeoutNow: QuorumMessageType.TIMEOUT_NOW,
  transferLeader: QuorumMessageType.TRANSFER_LEADER,
  readIndex: QuorumMessageType.READ_INDEX,
  readIndexResponse: QuorumMessageType.READ_INDEX_RESPONSE,
}

const TYPES = new Map(Object.entries(TYPE_NUMBERS).map(([type, number]) => [number, type as MessageType]))

const CHANGE_NUMBERS: Readonly<Record<ConfChange['type'], QuorumChangeType>> = {
  addVoter: QuorumChangeType.ADD_VOTER,
  addLearner: QuorumChangeType.ADD_LEARNER,
  remove: QuorumChangeType.REMOVE,
}

const CHANGE_TYPES = new Map(Object.entries(CHANGE_NUMBERS).map(([type, number]) => [number, type as ConfChange['type']]))

export function encodeEntry(entry: Entry): Buffer {
  return Buffer.from(QuorumEntry.encode(entryToWire(entry)).finish())
}

/** Decodes a stored Raft entry. Throws `CORRUPT_LOG` if it is malformed. */
export function decodeEntry(bytes: Uint8Array): Entry {
  try {
    return entryFromWire(QuorumEntry.decode(bytes))
  } catch (error) {
    throw new TidemarkError('CORRUPT_LOG', 'an entry of the metadata log cannot be read', { cause: error })
  }
}

/** Converts a Raft message to its protobuf form. The transport adds the sender fields and the snapshot, which it sends in chunks. */
export function messageToWire(message: Message): Omit<QuorumMessage, keyof QuorumSender | 'snapshot' | 'snapshotBytes'> {
  const { type, from, to, term, logTerm, index, commit, entries, reject, rejectHint, context } = message
  const number = TYPE_NUMBERS[type]
  return { type: number, from, to, term, logTerm, index, commit, entries: entries.map(entryToWire), reject, rejectHint, context }
}

/**
 * Converts a protobuf message to a Raft message. `snapshot` holds the joined snapshot chunks, if any. Throws `INVALID_REQUEST` for a
 * message that is malformed or unknown to this version.
 */
export function messageFromWire(wire: QuorumMessage, snapshot: Buffer | undefined): Message {
  const { from, to, term, logTerm, index, commit, reject, rejectHint, context } = wire
  const type = TYPES.get(wire.type)
  if (type === undefined) throw new TidemarkError('INVALID_REQUEST', `unknown quorum message type ${wire.type}`)
  const entries = wire.entries.map(entryFromWire)
  if (entries.some((entry, at) => entry.index !== index + 1 + at))
    throw new TidemarkError('INVALID_REQUEST', `the entries after index ${index} are not consecutive`)
  return {
    type,
    from,
    to,
    term,
    logTerm,
    index,
    commit,
    entries,
    reject,
    rejectHint,
    context,
    snapshot: snapshot === undefined ? undefined : snapshotFromBytes(snapshot),
  }
}

/** Wraps an encoded `QuorumSnapshot` as a Raft `Snapshot`. Throws `CORRUPT_LOG` if it is malformed. */
export function snapshotFromBytes(data: Uint8Array): Snapshot {
  const { index, term, voters, learners } = decodeSnapshot(data)
  return { meta: { index, term, confState: { voters: idsOf(voters), learners: idsOf(learners) } }, data }
}

const METADATA_FIELD = 5

/** Encodes a `QuorumSnapshot` whose metadata is already encoded. */
export function encodeSnapshot(head: Omit<QuorumSnapshot, 'metadata'>, metadata: readonly Uint8Array[]): Buffer {
  return Buffer.concat([QuorumSnapshot.encode({ ...head, metadata: undefined }).finish(), ...asField(METADATA_FIELD, metadata)])
}

export function encodedMetadataOf(snapshot: Uint8Array): Uint8Array {
  return encodedField(snapshot, METADATA_FIELD)
}

export type WholeSnapshot = QuorumSnapshot & { readonly metadata: MetadataSnapshot }

/**
 * Decodes a snapshot. Throws `CORRUPT_LOG` if it is malformed or has no metadata, because loading it would then erase the node's metadata.
 */
export function decodeSnapshot(data: Uint8Array): WholeSnapshot {
  try {
    const { metadata, ...snapshot } = QuorumSnapshot.decode(data)
    if (metadata !== undefined) return { ...snapshot, metadata }
  } catch (error) {
    throw new TidemarkError('CORRUPT_LOG', 'a snapshot of the metadata cannot be read', { cause: error })
  }
  throw new TidemarkError('CORRUPT_LOG', 'a metadata snapshot contains no metadata')
}

/** Builds a membership change. The member's address and directory id are encoded in `context`, which the Raft core does not interpret. */
export function changeOf(type: ConfChange['type'], voter: QuorumVoter): ConfChange {
  return { type, nodeId: voter.nodeId, context: Voter.encode(voter).finish() }
}

export function voterOf(change: ConfChange): QuorumVoter {
  return Voter.decode(change.context)
}

function entryToWire(entry: Entry): QuorumEntry {
  const { index, term } = entry
  if (entry.type === 'normal') return { index, term, payload: { $case: 'data', value: Buffer.from(entry.data) } }
  return { index, term, payload: { $case: 'change', value: changeToWire(entry.change) } }
}

function entryFromWire({ index, term, payload }: QuorumEntry): Entry {
  switch (payload?.$case) {
    case 'change':
      return { index, term, type: 'confChange', change: changeFromWire(payload.value) }
    case 'data':
      return { index, term, type: 'normal', data: detachSlice(payload.value) }
    case undefined:
      return { index, term, type: 'normal', data: Buffer.alloc(0) }
  }
}

function changeToWire(change: ConfChange): QuorumChange {
  return { type: CHANGE_NUMBERS[change.type], voter: voterOf(change) }
}

function changeFromWire({ type, voter }: QuorumChange): ConfChange {
  const known = CHANGE_TYPES.get(type)
  if (known === undefined || voter === undefined)
    throw new TidemarkError('INVALID_REQUEST', `invalid quorum membership change of type ${type}`)
  return changeOf(known, voter)
}

function idsOf(voters: readonly QuorumVoter[]): number[] {
  return voters.map(({ nodeId }) => nodeId).sort((a, b) => a - b)
}
