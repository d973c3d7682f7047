/** Describes the quorum and changes its members: one at a time, and a new one learns until it has caught up. */
import { TidemarkError } from '../protocol/errors.ts'
import type { Timers } from '../runtime/runtime.ts'
import type { FollowerTimes } from './follower-times.ts'
import type { MetadataImage } from './metadata/image.ts'
import type { QuorumMembers } from './quorum-members.ts'
import type { ConfChange } from './raft/messages.ts'
import type { Status } from './raft/raw-node.ts'
import type { AlterQuorumRequest, DescribeQuorumResponse, QuorumMember, QuorumObserver, QuorumVoter } from './requests.ts'

/** How long a call waits for a learner. The next call goes on from there. */
const CATCH_UP_MS = 8000
const LOOK_EVERY_MS = 20

/** Entries that a learner may lack when it is made a voter. It gets them with the entry that does so. */
const BEHIND_MAX = 50

/** The log whose quorum it is. */
export interface QuorumLog {
  readonly status: Status
  readonly members: QuorumMembers
  changeMembers(type: ConfChange['type'], member: QuorumVoter): Promise<void>
}

export function describeQuorum({ status, members }: QuorumLog, times: FollowerTimes): DescribeQuorumResponse {
  const { leader, term, commit, confState, peers, id, role, lastIndex } = status
  const describe = (nodeIds: readonly number[], voter: boolean): QuorumMember[] =>
    members.describe(nodeIds).map((member) => {
      const isSelf = member.nodeId === id
      const peer = peers.find((known) => known.id === member.nodeId)
      const matchIndex = role !== 'leader' ? 0 : isSelf ? lastIndex : (peer?.match ?? 0)
      const ages = role !== 'leader' ? {} : isSelf ? { contactAgeMs: 0, caughtUpAgeMs: 0 } : times.agesOf(member.nodeId)
      return { ...member, ...ages, voter, matchIndex, alive: isSelf || peer?.isAlive === true || member.nodeId === leader }
    })
  return {
    leaderId: leader === 0 ? -1 : leader,
    term,
    committedIndex: commit,
    members: [...describe(confState.voters, true), ...describe(confState.learners, false)],
    observers: [],
  }
}

/** The registered nodes outside the quorum that have sent a heartbeat. `times` has the metadata versions that they reported. */
export function describeObservers(image: MetadataImage, members: readonly QuorumVoter[], times: FollowerTimes): QuorumObserver[] {
  return [...image.nodes.values()].flatMap(({ nodeId, directoryId }) => {
    const version = times.positionOf(nodeId)
    if (version === undefined || members.some((member) => member.nodeId === nodeId)) return []
    return [{ nodeId, directoryId, lag: Math.max(0, image.version - version), ...times.agesOf(nodeId) }]
  })
}

/** `members` with the addresses at which they registered, which are newer than those with which they were let in. */
export function withRegistered<Member extends QuorumVoter>(members: readonly Member[], { nodes }: Pick<MetadataImage, 'nodes'>): Member[] {
  return members.map((member) => {
    const { host, port } = nodes.get(member.nodeId) ?? member
    return { ...member, host, port }
  })
}

/** Throws `INVALID_UPDATE_VERSION` when the members were changed after `asOfIndex`. */
function checkMembersUnchanged({ members: { changedIndex } }: QuorumLog, asOfIndex: number | undefined): void {
  if (asOfIndex === undefined || changedIndex <= asOfIndex) return
  const indexes = `at index ${changedIndex}, the request knows ${asOfIndex}`
  throw new TidemarkError('INVALID_UPDATE_VERSION', `the quorum was changed ${indexes}`, { outcome: 'failed' })
}

/**
 * Adds or removes a member. Rejects with `INVALID_REQUEST`, with `INVALID_UPDATE_VERSION` when the members were changed since the asker
 * looked, with the retriable `BUSY` while a new member has yet to catch up, and with `DUPLICATE_NODE` while another process with its id is
 * alive.
 */
export async function alterQuorum(log: QuorumLog, timers: Timers, request: AlterQuorumRequest): Promise<void> {
  const { action, nodeId, directoryId, host, port, asOfIndex } = request
  if (!Number.isInteger(nodeId) || nodeId < 1)
    throw new TidemarkError('INVALID_REQUEST', `${nodeId} cannot be a controller: ids are from 1 on`)
  checkMembersUnchanged(log, asOfIndex)
  switch (action) {
    case 'remove':
      if (isMember(log, nodeId)) await log.changeMembers('remove', { nodeId, directoryId: '', host: '', port: 0 })
      return
    case 'add':
      if (directoryId === '' || host === '' || port < 1)
        throw new TidemarkError('INVALID_REQUEST', 'a new controller comes with its directory id, host and port')
      await add(log, timers, { nodeId, directoryId, host, port })
      return
    case undefined:
      throw new TidemarkError('INVALID_REQUEST', `the request does not say what shall become of controller ${nodeId}`)
  }
}

async function add(log: QuorumLog, timers: Timers, member: QuorumVoter): Promise<void> {
  const { nodeId } = member
  // A member that comes with another disk is not the one that voted. The old one is removed first, once nothing is heard of it.
  if (isMember(log, nodeId) && log.members.directoryOf(nodeId) !== member.directoryId) {
    refuseWhileAlive(log, member)
    await log.changeMembers('remove', member)
  }
  if (log.status.confState.voters.includes(nodeId)) return
  if (!isMember(log, nodeId)) await log.changeMembers('addLearner', member)
  for (let waitedMs = 0; !hasCaughtUp(log.status, nodeId); waitedMs += LOOK_EVERY_MS) {
    if (waitedMs >= CATCH_UP_MS)
      throw new TidemarkError('BUSY', `node ${nodeId} learns, and has yet to catch up with the quorum`, { retryAfterMs: 500 })
    await new Promise<void>((resolve) => timers.after(LOOK_EVERY_MS, resolve))
  }
  await log.changeMembers('addVoter', member)
}

/** Of two processes with one id, the one that votes keeps its place. */
function refuseWhileAlive({ status: { id, peers }, members }: QuorumLog, { nodeId, directoryId }: QuorumVoter): void {
  if (nodeId !== id && peers.find((peer) => peer.id === nodeId)?.isAlive !== true) return
  throw new TidemarkError(
    'DUPLICATE_NODE',
    `controller ${nodeId} is alive with the data directory ${members.directoryOf(nodeId)}, another process comes with ${directoryId}`,
  )
}

function isMember({ status: { confState } }: QuorumLog, nodeId: number): boolean {
  return confState.voters.includes(nodeId) || confState.learners.includes(nodeId)
}

function hasCaughtUp({ peers, lastIndex }: Status, nodeId: number): boolean {
  const peer = peers.find(({ id }) => id === nodeId)
  return peer !== undefined && peer.isAlive && peer.match > 0 && peer.match >= lastIndex - BEHIND_MAX
}
