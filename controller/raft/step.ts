/** Role-independent handling of ticks and messages. */
import { hup } from './campaign.ts'
import { stepCandidate, stepVoteRequest } from './election.ts'
import { stepFollower } from './follower.ts'
import { stepLeader, tickLeader } from './leader.ts'
import { type Message, NO_NODE, TRANSFER } from './messages.ts'
import type { Raft } from './raft.ts'

export function tick(raft: Raft): void {
  if (raft.role === 'leader') {
    tickLeader(raft)
    return
  }
  raft.electionElapsed++
  if (raft.isPromotable && raft.electionElapsed >= raft.electionTimeout) {
    raft.electionElapsed = 0
    hup(raft, false)
  }
}

export function step(raft: Raft, message: Message): void {
  if (message.term > raft.term) {
    if (!handleHigherTerm(raft, message)) return
  } else if (message.term < raft.term) {
    handleLowerTerm(raft, message)
    return
  }
  if (message.type === 'vote' || message.type === 'preVote') stepVoteRequest(raft, message)
  else if (raft.role === 'leader') stepLeader(raft, message)
  else if (raft.role === 'follower') stepFollower(raft, message)
  else stepCandidate(raft, message)
}

/**
 * Handles a message with a higher term, and adopts that term unless a pre-vote only proposes it. Returns false if the message must be
 * ignored.
 */
function handleHigherTerm(raft: Raft, { type, term, from, context, reject }: Message): boolean {
  if (type === 'vote' || type === 'preVote') {
    // A node with an active leader ignores vote requests, except during a leadership transfer.
    const hasActiveLeader = raft.config.checkQuorum && raft.leader !== NO_NODE && raft.electionElapsed < raft.config.electionTicks
    if (hasActiveLeader && context !== TRANSFER) return false
  }
  // Do not adopt the term of a pre-vote request or a granted pre-vote, because that term has not started.
  if (type === 'preVote' || (type === 'preVoteResponse' && !reject)) return true
  const isFromLeader = type === 'append' || type === 'heartbeat' || type === 'snapshot'
  raft.becomeFollower(term, isFromLeader ? from : NO_NODE)
  return true
}

function handleLowerTerm(raft: Raft, { type, from }: Message): void {
  // Respond to a leader of a lower term, so that it learns this node's term and steps down. Either that leader is stale after a network
  // partition, or this node's term is ahead of the cluster's. In the second case the resulting election raises the cluster's term, which
  // lets this node rejoin.
  const isFromLeader = type === 'append' || type === 'heartbeat'
  if (isFromLeader && (raft.config.checkQuorum || raft.config.preVote)) raft.send({ type: 'appendResponse', to: from })
  else if (type === 'preVote') raft.send({ type: 'preVoteResponse', to: from, reject: true })
}
