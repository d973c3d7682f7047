/** How the vote of a controller is bound to the id of its data directory. */
import { describe, expect, it } from 'vitest'
import { QuorumMembers } from '../../controller/quorum/quorum-members.ts'
import { idOf } from './fixtures.ts'
import { voter } from './quorum-fixtures.ts'

const nothing = new Uint8Array(0)

describe('R-id the members of a quorum', () => {
  it('are accepted only with the directory they joined with', () => {
    const members = new QuorumMembers([])
    members.replaceAll([voter(1), voter(2)])
    expect(members.admits(2, idOf(2002))).toBe(true)
    expect(members.admits(2, idOf(9))).toBe(false)
    expect(members.admits(2, idOf(2002))).toBe(true)
  })

  it('may rejoin with another directory after they were removed', () => {
    const members = new QuorumMembers([])
    members.replaceAll([voter(1), voter(2)])
    members.apply({ type: 'remove', nodeId: 2, context: nothing }, 5)
    expect(members.directoryOf(2)).toBe('')
    expect(members.admits(2, idOf(9))).toBe(true)
  })

  it('have their configured address and an unknown directory until the log records them', () => {
    const members = new QuorumMembers([voter(2)])
    expect(members.get(2)).toEqual(voter(2, ''))
    expect(members.directoryOf(2)).toBe('')
  })
})
