/** Majority calculations, checked against a naive implementation. */
import { fc } from '../../support/properties.ts'
import { describe, it } from 'vitest'
import { committedIndex, voteResult } from '../../../controller/raft/quorum.ts'

describe('a majority', () => {
  it('has reached the largest index that more than half have reached', async () => {
    await fc.assert(
      fc.property(fc.array(fc.nat(20), { minLength: 1, maxLength: 9 }), (matches) => {
        const isReached = (index: number): boolean => matches.filter((match) => match >= index).length * 2 > matches.length
        const naive = Array.from({ length: 21 }, (_, index) => index).findLast(isReached)
        return committedIndex(matches) === naive
      }),
      { numRuns: 150_000 },
    )
  })

  it('wins when more than half grant their vote, and loses when that becomes impossible', async () => {
    const vote = fc.constantFrom(true, false, undefined)
    await fc.assert(
      fc.property(fc.array(vote, { minLength: 1, maxLength: 9 }), (votes) => {
        const granted = votes.filter((is) => is === true).length
        const open = votes.filter((is) => is === undefined).length
        const expected = granted * 2 > votes.length ? 'won' : (granted + open) * 2 > votes.length ? 'pending' : 'lost'
        const cast = new Map(votes.flatMap((is, id) => (is === undefined ? [] : [[id + 1, is] as const])))
        // Votes of non-voters are ignored.
        cast.set(99, true).set(98, false)
        const ids = votes.map((_, at) => at + 1)
        return voteResult(ids, cast) === expected
      }),
      { numRuns: 150_000 },
    )
  })
})
