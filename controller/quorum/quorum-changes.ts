/**
 * Describes the quorum and changes its membership, one member at a time. A new member is a learner (a non-voting member) until it has
 * caught up.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timers } from '../../runtime/runtime.ts'
import type { FollowerTimes } from './follower-times.ts'
import type { MetadataImage } from '../metadata/image.ts'
import type { QuorumMembers } from './quorum-members.ts'
import type { ConfChange } from '../raft/messages.ts'
import type { Status } from '../raft/raw-node.ts'
import type { AlterQuorumRequest, DescribeQuorumResponse, QuorumMember, QuorumObserver, QuorumVoter } from '../requests/requests.ts'

/** How long one request waits for a learner to catch up. A retry continues waiting. */
const CATCH_UP_MS = 8000
const POLL_INTERVAL_MS = 20

/** Maximum lag, in log entries, at which a learner is promoted to voter. It receives the missing entries together with the promotion. */
const LEARNER_LAG_MAX = 50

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

/** Describes the registered nodes outside the quorum that have sent a heartbeat. `times` holds their reported metadata versions. */
export function describeObservers(image: MetadataImage, members: readonly QuorumVoter[], times: FollowerTimes): QuorumObserver[] {
  return [...image.nodes.values()].flatMap(({ nodeId, directoryId }) => {
    const version = times.positionOf(nodeId)
    if (version === undefined || members.some((member) => member.nodeId === nodeId)) return []
    return [{ nodeId, directoryId, lag: Math.max(0, image.version - version), ...times.agesOf(nodeId) }]
  })
}

/** Returns `members` with their registered addresses, which are more recent than those recorded when they joined the quorum. */
export function withRegistered<Member extends QuorumVoter>(members: readonly Member[], { nodes }: Pick<MetadataImage, 'nodes'>): Member[] {
  return members.map((member) => {
    const { host, port } = nodes.get(member.nodeId) ?? member
    return { ...member, host, port }
  })
}

/** Throws `INVALID_UPDATE_VERSION` if the membership changed after `asOfIndex`. */
function checkMembersUnchanged({ members: { changedIndex } }: QuorumLog, asOfIndex: number | undefined): void {
  if (asOfIndex === undefined || changedIndex <= asOfIndex) return
  const indexes = `at index ${changedIndex}, but the request is based on index ${asOfIndex}`
  throw new TidemarkError('INVALID_UPDATE_VERSION', `the quorum was changed ${indexes}`, { outcome: 'failed' })
}

/**
 * Adds or removes a member. Rejects with `INVALID_REQUEST`, `INVALID_UPDATE_VERSION` if the membership changed after `asOfIndex`, the
 * retriable `BUSY` while a new member is catching up, or `DUPLICATE_NODE` while another process with the same id is alive.
 */
export async function alterQuorum(log: QuorumLog, timers: Timers, request: AlterQuorumRequest): Promise<void> {
  const { action, nodeId, directoryId, host, port, asOfIndex } = request
  if (!Number.isInteger(nodeId) || nodeId < 1) throw new TidemarkError('INVALID_REQUEST', `invalid controller id ${nodeId}: ids start at 1`)
  checkMembersUnchanged(log, asOfIndex)
  switch (action) {
    case 'remove':
      if (isMember(log, nodeId)) await log.changeMembers('remove', { nodeId, directoryId: '', host: '', port: 0 })
      return
    case 'add':
      if (directoryId === '' || host === '' || port < 1)
        throw new TidemarkError('INVALID_REQUEST', 'adding a controller requires its directory id, host and port')
      await add(log, timers, { nodeId, directoryId, host, port })
      return
    case undefined:
      throw new TidemarkError('INVALID_REQUEST', `the request has no known action for controller ${nodeId}`)
  }
}

async function add(log: QuorumLog, timers: Timers, member: QuorumVoter): Promise<void> {
  const { nodeId } = member
  // A member with a different directory id is a different voter. Remove the old one first, provided that it is not alive.
  if (isMember(log, nodeId) && log.members.directoryOf(nodeId) !== member.directoryId) {
    checkNotAlive(log, member)
    await log.changeMembers('remove', member)
  }
  if (log.status.confState.voters.includes(nodeId)) return
  if (!isMember(log, nodeId)) await log.changeMembers('addLearner', member)
  for (let waitedMs = 0; !hasCaughtUp(log.status, nodeId); waitedMs += POLL_INTERVAL_MS) {
    if (waitedMs >= CATCH_UP_MS)
      throw new TidemarkError('BUSY', `node ${nodeId} is a learner and has not caught up with the quorum yet`, { retryAfterMs: 500 })
    await new Promise<void>((resolve) => timers.after(POLL_INTERVAL_MS, resolve))
  }
  await log.changeMembers('addVoter', member)
}

/**
 * Throws `DUPLICATE_NODE` if the existing member with this node id is still alive. It takes precedence over the process that wants to join.
 */
function checkNotAlive({ status: { id, peers }, members }: QuorumLog, { nodeId, directoryId }: QuorumVoter): void {
  if (nodeId !== id && peers.find((peer) => peer.id === nodeId)?.isAlive !== true) return
  throw new TidemarkError(
    'DUPLICATE_NODE',
    `controller ${nodeId} is still alive with data directory ${members.directoryOf(nodeId)}, so another process cannot join with ${directoryId}`,
  )
}

function isMember({ status: { confState } }: QuorumLog, nodeId: number): boolean {
  return confState.voters.includes(nodeId) || confState.learners.includes(nodeId)
}

function hasCaughtUp({ peers, lastIndex }: Status, nodeId: number): boolean {
  const peer = peers.find(({ id }) => id === nodeId)
  return peer !== undefined && peer.isAlive && peer.match > 0 && peer.match >= lastIndex - LEARNER_LAG_MAX
}
