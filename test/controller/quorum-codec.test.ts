/** Validation of snapshots received from other controllers. */
import { expect, it } from 'vitest'
import { decodeSnapshot } from '../../controller/quorum/quorum-codec.ts'
import { QuorumSnapshot } from '../../protocol/gen/tidemark/v1/quorum.ts'
import { voter } from './quorum-fixtures.ts'

it('a snapshot with missing metadata is rejected, and one with empty metadata is accepted', () => {
  const snapshot = { index: 7, term: 4, voters: [voter(1)], learners: [], metadata: undefined }
  expect(() => decodeSnapshot(QuorumSnapshot.encode(snapshot).finish())).toThrow(expect.objectContaining({ code: 'CORRUPT_LOG' }))
  const empty = { version: 0, records: [] }
  expect(decodeSnapshot(QuorumSnapshot.encode({ ...snapshot, metadata: empty }).finish()).metadata).toEqual(empty)
})
