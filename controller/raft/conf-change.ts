/** Membership changes. Only one member changes at a time, so that the majorities before and after a change always overlap. */
import { invariant } from './invariant.ts'
import type { ConfChange, ConfState } from './messages.ts'

/** Returns the membership after `change`. */
export function changeMembers({ voters, learners }: ConfState, { type, nodeId }: ConfChange): ConfState {
  const otherVoters = voters.filter((id) => id !== nodeId)
  const otherLearners = learners.filter((id) => id !== nodeId)
  switch (type) {
    case 'addVoter':
      return { voters: sorted([...otherVoters, nodeId]), learners: otherLearners }
    case 'addLearner':
      return withVoters({ voters: otherVoters, learners: sorted([...otherLearners, nodeId]) })
    case 'remove':
      return withVoters({ voters: otherVoters, learners: otherLearners })
  }
}

/** Whether at least one voter remains after `change`. */
export function keepsVoters({ voters }: ConfState, { type, nodeId }: ConfChange): boolean {
  return type === 'addVoter' || voters.some((id) => id !== nodeId)
}

export function isMember({ voters, learners }: ConfState, id: number): boolean {
  return voters.includes(id) || learners.includes(id)
}

function withVoters(members: ConfState): ConfState {
  invariant(members.voters.length > 0, 'a cluster keeps a voter')
  return members
}

function sorted(ids: readonly number[]): number[] {
  return [...ids].sort((a, b) => a - b)
}
