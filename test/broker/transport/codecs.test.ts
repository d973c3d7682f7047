/** Codecs for requests between nodes, and for values from newer clients that this version does not support. */
import { expect, it } from 'vitest'
import type { ListOffsetsPartition } from '../../../broker/records/operations/logs.ts'
import {
  decodeCommittedOffsets,
  decodeFetchOffsetsRequest,
  decodeListGroupsRequest,
  encodeCommittedOffsets,
  encodeFetchOffsetsRequest,
} from '../../../broker/api/groups-codec.ts'
import {
  decodeListOffsetsRequest,
  decodeListOffsetsResults,
  encodeListOffsetsRequest,
  encodeListOffsetsResults,
} from '../../../broker/api/log-codec.ts'
import { TidemarkError } from '../../../protocol/errors.ts'

const TOPIC_ID = 'AAECAwQFBgcICQoLDA0ODw'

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

it('a group offsets request and its response survive a round trip', () => {
  const place = { topic: 't', topicId: TOPIC_ID, partition: 4 }
  const request = {
    group: 'g',
    memberId: undefined,
    partitions: [
      { ...place, assignedEpoch: 3 },
      { ...place, topicId: undefined, assignedEpoch: 0 },
    ],
  }
  expect(decodeFetchOffsetsRequest(encodeFetchOffsetsRequest(request))).toEqual(request)
  const committed = { offset: 0, leaderEpoch: -1, metadata: 'm', commitTimeMs: 1 }
  const offsets = {
    partitions: [
      { ...place, error: undefined, committed },
      { ...place, error: undefined, committed: undefined },
    ],
    version: 5,
  }
  expect(decodeCommittedOffsets(encodeCommittedOffsets(offsets))).toEqual(offsets)
})

it('a filter for a group state from a newer version is not mistaken for any state', () => {
  expect(decodeListGroupsRequest({ states: [1, 9 as 1] })).toEqual(['stable', '9'])
})
