/**
 * Fuzz target that sends fuzzed Raft messages to a voter. It covers their decoding and their effect on the voter's log, which must keep
 * working.
 *
 * The voter rejects or drops messages that are malformed, have impossible numbers, come from another cluster or data directory, or are late
 * or duplicated. None of them may violate an invariant.
 *
 * The voter trusts committed entries, snapshots, and a peer's record of which entries the voter has acknowledged. If those contradict its
 * state (inconsistent metadata, or acknowledged entries that are not on its disk), it must stop with a `TidemarkError`.
 */
import { EventEmitter } from 'node:events'
import type * as grpc from '@grpc/grpc-js'
import { decodeRequest } from '../../../broker/transport/grpc/requests.ts'
import { createQuorumService } from '../../../broker/transport/grpc/services/quorum-service.ts'
import { MemoryRaftStore } from '../../../controller/quorum/memory-raft-store.ts'
import { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { changeOf, messageToWire, snapshotFromBytes } from '../../../controller/quorum/quorum-codec.ts'
import { type Entry, makeMessage, type Message, type MessageType } from '../../../controller/raft/messages.ts'
import { openRaftLog, type RaftLog } from '../../../controller/quorum/raft-log.ts'
import type { RaftState } from '../../../controller/quorum/raft-store.ts'
import { decodeErrorDetail, ERROR_TRAILER } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { MetadataBatch } from '../../../protocol/gen/tidemark/v1/metadata.ts'
import { QuorumMessage, QuorumService, QuorumSnapshot } from '../../../protocol/gen/tidemark/v1/quorum.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import { idOf } from '../../controller/fixtures.ts'
import { voter } from '../../controller/quorum-fixtures.ts'
import { createWorld, type TestWorld } from '../../log/support.ts'
import { BATCHES, CLUSTER_ID } from '../lying-controllers.ts'
import { isProtobufError, isTypedError, must, type Target } from '../target.ts'

const SELF = 1
const OTHERS = [2, 3] as const
const VOTERS = [SELF, ...OTHERS].map((nodeId) => voter(nodeId, idOf(2000 + nodeId)))
const TERM = 3
/** The terms of entries 2 to 6 in the voter's initial log. Index 1 is the snapshot with which every cluster starts. */
const TERMS = [1, 1, 2, 2, 3]
const COMMITTED = 5
const HEARTBEAT_MS = 20
const ELECTION_MS = 200

function entryOf(index: number, term: number): Entry {
  const batch = BATCHES[index - 2]
  return { index, term, type: 'normal', data: batch === undefined ? Buffer.alloc(0) : MetadataBatch.encode(batch).finish() }
}

function snapshotOf(index: number, term: number, voters = VOTERS): Buffer {
  const records = BATCHES.slice(0, index - 1).flatMap((batch) => batch.records)
  return Buffer.from(QuorumSnapshot.encode({ index, term, voters, learners: [], metadata: { version: records.length, records } }).finish())
}

const STATE: RaftState = {
  hardState: { term: TERM, vote: 0, commit: COMMITTED },
  snapshot: snapshotFromBytes(snapshotOf(1, 1)),
  entries: TERMS.map((term, at) => entryOf(at + 2, term)),
  compacted: { index: 1, term: 1 },
  generation: 0,
}

const ROLES = ['follower', 'candidate', 'leader'] as const

/** The controller under test. The fuzzer acts as its two peers. */
class Voter {
  failure: Error | undefined
  readonly #world: TestWorld
  readonly #log: RaftLog
  readonly #sent: { readonly count: number }

  private constructor(world: TestWorld, log: RaftLog, sent: { readonly count: number }) {
    this.#world = world
    this.#log = log
    this.#sent = sent
    void log.failed.then((error) => (this.failure = error))
  }

  static async open(world: TestWorld): Promise<Voter> {
    const sent = { count: 0 }
    const log = await openRaftLog({
      runtime: world.runtime,
      nodeId: SELF,
      directoryId: idOf(2000 + SELF),
      clusterId: () => CLUSTER_ID,
      store: new MemoryRaftStore(STATE),
      openTransport: () => ({
        send: () => {
          sent.count++
        },
        close: async () => {},
      }),
      firstVoters: VOTERS,
      electionTimeoutMs: ELECTION_MS,
      heartbeatIntervalMs: HEARTBEAT_MS,
    })
    const view = new MetadataView(world.runtime.timers)
    log.follow(0, {
      apply: (offset, batch) => view.apply(offset, batch),
      load: (snapshot) => view.load(snapshot),
      takeSnapshot: () => view.takeSnapshot(),
    })
    const opened = new Voter(world, log, sent)
    log.start()
    return opened
  }

  get sentCount(): number {
    return this.#sent.count
  }

  get status(): RaftLog['status'] {
    return this.#log.status
  }

  /** Advances virtual time, yielding to the event loop every few ticks. */
  async pass(ms: number): Promise<void> {
    for (let passedMs = HEARTBEAT_MS; passedMs <= ms; passedMs += HEARTBEAT_MS) {
      this.#world.time.advance(HEARTBEAT_MS)
      if (passedMs % (ELECTION_MS / 2) === 0) await new Promise(setImmediate)
    }
  }

  /** Brings the voter into `role` with valid messages. */
  async become(role: (typeof ROLES)[number]): Promise<void> {
    if (role === 'follower') return
    await this.pass(2 * ELECTION_MS)
    this.#hear('preVoteResponse', TERM + 1)
    await new Promise(setImmediate)
    if (role === 'leader') this.#hear('voteResponse', TERM + 1)
    await new Promise(setImmediate)
  }

  #hear(type: MessageType, term: number): void {
    const sender = {
      clusterId: CLUSTER_ID,
      directoryId: idOf(2002),
      toDirectoryId: '',
      starts: 0,
      incarnationId: '',
      host: '',
      port: 0,
      generation: 0,
    }
    this.#log.receiver.receive(makeMessage({ type, from: 2, to: SELF, term }), sender)
  }

  /** Delivers the messages on one stream. Returns the error that ended the stream, if any. */
  hearAll(messages: readonly Buffer[]): TidemarkError | undefined {
    const call = Object.assign(new EventEmitter(), { sendMetadata: () => {} })
    let refusal: TidemarkError | undefined
    const ended = (error: grpc.ServiceError | grpc.StatusObject | null): void => {
      const [detail] = error?.metadata?.get(ERROR_TRAILER) ?? []
      if (Buffer.isBuffer(detail)) refusal = decodeErrorDetail(detail)
    }
    createQuorumService(() => this.#log.receiver).send(call as never, ended as never)
    for (const message of messages) call.emit('data', decodeRequest(QuorumService.send, message))
    call.emit('end')
    return refusal
  }

  close(): Promise<void> {
    return this.#log.close()
  }
}

class VoterUnderFire {
  readonly #seen = new Map<string, number>()

  figures(): Record<string, number> {
    return Object.fromEntries([...this.#seen].sort(([, a], [, b]) => b - a))
  }

  async run(input: Buffer): Promise<void> {
    const role = ROLES[(input[0] ?? 0) % ROLES.length] as (typeof ROLES)[number]
    const voter = await Voter.open(createWorld())
    try {
      await voter.become(role)
      must(voter.status.role.toLowerCase() === role || voter.failure !== undefined, `it is a ${role}, not ${voter.status.role}`)
      const { commit } = voter.status
      const refusal = voter.hearAll(piecesOf(input.subarray(1)))
      must(refusal === undefined || isTypedError(refusal), `a message is refused with a code: ${refusal?.message}`)
      await new Promise(setImmediate)
      const { confState } = voter.status
      const before = voter.sentCount
      await voter.pass(3 * ELECTION_MS)
      this.#note(role, voter.failure ?? refusal)
      if (voter.failure !== undefined) throw voter.failure
      must(voter.status.commit >= commit, 'what is committed stays')
      must(
        voter.sentCount > before || confState.voters.join() === '1' || !confState.voters.includes(SELF),
        'a voter without a leader speaks',
      )
      if (refusal !== undefined) throw refusal
    } finally {
      await voter.close()
    }
  }

  #note(role: string, error: Error | undefined): void {
    const what = `${role} ${error === undefined ? 'OK' : (error as TidemarkError).code}`
    this.#seen.set(what, (this.#seen.get(what) ?? 0) + 1)
  }
}

/**
 * Whether an error is a valid reaction to a peer's message. A message must not be able to violate an invariant, because that would stop the
 * controller. STORAGE_FAILED is valid only if it was caused by a committed batch that cannot be decoded.
 */
function endsInOrder(error: unknown): boolean {
  if (!TidemarkError.is(error) || error.code === 'INTERNAL') return false
  return error.code !== 'STORAGE_FAILED' || isProtobufError(error.cause)
}

/** Splits an input into length-prefixed messages. */
function piecesOf(input: Buffer): Buffer[] {
  const pieces: Buffer[] = []
  for (let at = 0; at + 2 <= input.length;) {
    const end = at + 2 + input.readUInt16BE(at)
    pieces.push(input.subarray(at + 2, end))
    at = end
  }
  return pieces
}

function join(role: number, messages: readonly Buffer[]): Buffer {
  const pieces = messages.flatMap((message) => {
    const length = Buffer.alloc(2)
    length.writeUInt16BE(message.length)
    return [length, message]
  })
  return Buffer.concat([Buffer.from([role]), ...pieces])
}

const TYPES: readonly MessageType[] = [
  ...[
    'vote',
    'voteResponse',
    'preVote',
    'preVoteResponse',
    'append',
    'append',
    'append',
    'appendResponse',
    'heartbeat',
    'heartbeatResponse',
  ],
  ...['snapshot', 'timeoutNow', 'transferLeader', 'readIndex', 'readIndexResponse'],
] as MessageType[]

/** Generates an encoded, well-formed Raft message. */
export function messageFrom(chance: Chance): Buffer {
  const type = pick(chance, TYPES)
  const small = (): number => Math.floor(chance() * 10)
  const index = small()
  const term = pick(chance, [TERM - 1, TERM, TERM, TERM + 1, TERM + 1, TERM + 2])
  const logTerm = chance() < 0.7 ? (TERMS[index - 2] ?? TERM) : small()
  const entries =
    type === 'append' ? Array.from({ length: Math.floor(chance() * 4) }, (_, at) => entryFrom(chance, index + 1 + at, term)) : []
  const message: Message = makeMessage({
    ...{ type, from: pick(chance, [2, 2, 3, 3, 4]), to: chance() < 0.98 ? SELF : 2, term, logTerm, index, entries },
    ...{ commit: small(), reject: chance() < 0.4, rejectHint: small(), context: pick(chance, ['', '', 'transfer', 'x']) },
  })
  const snapshot = type === 'snapshot' ? snapshotOf(1 + small(), small(), chance() < 0.7 ? VOTERS : VOTERS.slice(1)) : Buffer.alloc(0)
  const wire = fromPartial(QuorumMessage, {
    ...(messageToWire(message) as object),
    ...{
      clusterId: chance() < 0.95 ? CLUSTER_ID : idOf(9),
      directoryId: idOf(2000 + message.from),
      snapshot,
      snapshotBytes: snapshot.length,
    },
  })
  return Buffer.from(QuorumMessage.encode(wire).finish())
}

function entryFrom(chance: Chance, index: number, term: number): Entry {
  const change = changeOf(pick(chance, ['addVoter', 'addLearner', 'remove'] as const), voter(pick(chance, [1, 2, 3, 4])))
  const entryTerm = chance() < 0.6 ? (TERMS[index - 2] ?? term) : term
  if (chance() < 0.9) return entryOf(index, entryTerm)
  return { index, term: entryTerm, type: 'confChange', change }
}

function streamFrom(chance: Chance): Buffer {
  return join(
    Math.floor(chance() * ROLES.length),
    Array.from({ length: 1 + Math.floor(chance() * 5) }, () => messageFrom(chance)),
  )
}

const voterUnderFire = new VoterUnderFire()

export const quorumTargets: readonly Target[] = [
  {
    name: 'quorum-messages',
    what: 'Raft messages to a voter (the Quorum service, RaftLog), which must continue or stop with a typed error',
    isWhole: true,
    seeds: (seed) => Array.from({ length: 200 }, (_, at) => streamFrom(streamOf(seed, `stream ${at}`))),
    fresh: streamFrom,
    run: (input) => voterUnderFire.run(input),
    isTyped: endsInOrder,
    figures: () => voterUnderFire.figures(),
    outputBytesMax: 16 * 1024,
    weight: 0.02,
  },
]
