/** Address selection for messages to other controllers. */
import { expect, it } from 'vitest'
import { QuorumMembers } from '../../controller/quorum/quorum-members.ts'
import { makeMessage, type MessageType } from '../../controller/raft/messages.ts'
import { MemberAddresses } from '../../controller/quorum/raft-driver.ts'
import { idOf } from './fixtures.ts'
import { senderOf, voter } from './quorum-fixtures.ts'

/** Creates an address lookup in which node 2 has two hosts: `registered` in its registration, and `configured` in the configuration. */
function addressesOf(): { addresses: MemberAddresses; hostFor: (type: MessageType) => string | undefined } {
  const members = new QuorumMembers([{ ...voter(2), host: 'configured' }])
  members.replaceAll([voter(1), voter(2)])
  const addresses = new MemberAddresses(members, () => ({ host: 'registered', port: 1 }))
  return { addresses, hostFor: (type) => addresses.receiverOf(makeMessage({ type, from: 1, to: 2, term: 1 }))?.host }
}

it('an unreachable controller is tried alternately at its registered and its configured address', () => {
  const { addresses, hostFor } = addressesOf()
  const hosts = [0, 1, 2].map(() => {
    const host = hostFor('vote')
    addresses.markUnreachable(2)
    return host
  })
  expect(hosts).toEqual(['registered', 'configured', 'registered'])
})

it('a controller is contacted at its last sender address, and at its registered address if that fails', () => {
  const { addresses, hostFor } = addressesOf()
  addresses.recordSender(2, senderOf({ directoryId: voter(2).directoryId, host: 'moved' }))
  expect(hostFor('vote')).toBe('moved')
  addresses.markUnreachable(2)
  expect(hostFor('vote')).toBe('registered')
})

it('a sender with the id of a controller but another directory receives responses, but no requests', () => {
  const { addresses, hostFor } = addressesOf()
  addresses.recordSender(2, senderOf({ directoryId: idOf(9), host: 'elsewhere' }))
  expect([hostFor('voteResponse'), hostFor('vote')]).toEqual(['elsewhere', 'registered'])
})
