/** Codecs for requests between nodes, and for values from newer clients that this version does not support. */
import { expect, it } from 'vitest'
import type { ListOffsetsPartition } from '../../../broker/records/operations/logs.ts'
import {
  decodeListOffsetsRequest,
  decodeListOffsetsResults,
  encodeListOffsetsRequest,
  encodeListOffsetsResults,
} from '../../../broker/api/log-codec.ts'
import { TidemarkError } from '../../../protocol/errors.ts'

it('an offset request between nodes preserves every kind of position', () => {
  const targets: ListOffsetsPartition['target'][] = [
    { kind: 'earliest' },
    { kind: 'latest' },
    { kind: 'max-timestamp' },
    { kind: 'timestamp', timestampMs: 5 },
    { kind: 'offset', offset: 7 },
    { kind: 'unknown', name: '9' },
  ]
  const asked = targets.map((target, partition) => ({
    topic: 't',
    partition,
    leaderEpoch: partition === 0 ? undefined : partition,
    target,
  }))
  expect(decodeListOffsetsRequest(encodeListOffsetsRequest(asked))).toEqual(asked)
})

it('an offset response carries the offsets found, none, or an error', () => {
  const error = new TidemarkError('NOT_LEADER', 'node 1 is no longer the leader of t-2')
  const results = [
    { topic: 't', partition: 0, error: undefined, found: { offset: 3, timestampMs: 9 }, leaderEpoch: 2 },
    { topic: 't', partition: 1, error: undefined, found: undefined, leaderEpoch: 0 },
    { topic: 't', partition: 2, error, found: undefined, leaderEpoch: undefined },
  ]
  const [first, second, third] = decodeListOffsetsResults(encodeListOffsetsResults(results))
  expect([first, second]).toEqual(results.slice(0, 2))
  expect(third?.error).toMatchObject({ code: 'NOT_LEADER', message: error.message })
})
