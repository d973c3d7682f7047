/** Schemas of the produce, fetch and offset lookup APIs. Fields are in wire order and have Kafka's names. */

const NODE_ENDPOINT = { nodeId: 'int32', host: 'string', port: 'int32', rack: 'string?' } as const

export const PRODUCE = {
  key: 0,
  flexible: 9,
  request: {
    transactionalId: 'string? 3+',
    acks: 'int16',
    timeoutMs: 'int32',
    topicData: [{ name: 'string', partitionData: [{ index: 'int32', records: 'records?' }] }],
  },
  response: {
    responses: [
      {
        name: 'string',
        partitionResponses: [
          {
            index: 'int32',
            errorCode: 'int16',
            baseOffset: 'int64',
            logAppendTimeMs: 'int64 2+ = -1',
            logStartOffset: 'int64 5+ = -1',
            recordErrors: ['8+ = []', { batchIndex: 'int32', batchIndexErrorMessage: 'string?' }],
            errorMessage: 'string? 8+',
            currentLeader: { $: '10+ tag0', leaderId: 'int32 = -1', leaderEpoch: 'int32 = -1' },
          },
        ],
      },
    ],
    throttleTimeMs: 'int32 1+ = 0',
    nodeEndpoints: ['10+ tag0', NODE_ENDPOINT],
  },
} as const

export const FETCH = {
  key: 1,
  flexible: 12,
  request: {
    clusterId: 'string? 12+ tag0',
    replicaId: 'int32 0-14 = -1',
    replicaState: { $: '15+ tag1', replicaId: 'int32 = -1', replicaEpoch: 'int64 = -1' },
    maxWaitMs: 'int32',
    minBytes: 'int32',
    maxBytes: 'int32 3+',
    isolationLevel: 'int8 4+',
    sessionId: 'int32 7+',
    sessionEpoch: 'int32 7+ = -1',
    topics: [
      {
        topic: 'string 0-12',
        topicId: 'uuid 13+',
        partitions: [
          {
            partition: 'int32',
            currentLeaderEpoch: 'int32 9+ = -1',
            fetchOffset: 'int64',
            lastFetchedEpoch: 'int32 12+ = -1',
            logStartOffset: 'int64 5+ = -1',
            partitionMaxBytes: 'int32',
            replicaDirectoryId: 'uuid 17+ tag0',
          },
        ],
      },
    ],
    forgottenTopicsData: ['7+', { topic: 'string 0-12', topicId: 'uuid 13+', partitions: ['int32'] }],
    rackId: 'string 11+',
  },
  response: {
    throttleTimeMs: 'int32 1+ = 0',
    errorCode: 'int16 7+ = 0',
    sessionId: 'int32 7+ = 0',
    responses: [
      {
        topic: 'string 0-12',
        topicId: 'uuid 13+',
        partitions: [
          {
            partitionIndex: 'int32',
            errorCode: 'int16',
            highWatermark: 'int64',
            lastStableOffset: 'int64 4+',
            logStartOffset: 'int64 5+',
            divergingEpoch: { $: '12+ tag0', epoch: 'int32 = -1', endOffset: 'int64 = -1' },
            currentLeader: { $: '12+ tag1', leaderId: 'int32 = -1', leaderEpoch: 'int32 = -1' },
            snapshotId: { $: '12+ tag2', endOffset: 'int64 = -1', epoch: 'int32 = -1' },
            abortedTransactions: ['? 4+', { producerId: 'int64', firstOffset: 'int64' }],
            preferredReadReplica: 'int32 11+ = -1',
            records: 'records',
          },
        ],
      },
    ],
    nodeEndpoints: ['16+ tag0', NODE_ENDPOINT],
  },
} as const

export const LIST_OFFSETS = {
  key: 2,
  flexible: 6,
  request: {
    replicaId: 'int32',
    isolationLevel: 'int8 2+',
    topics: [{ name: 'string', partitions: [{ partitionIndex: 'int32', currentLeaderEpoch: 'int32 4+ = -1', timestamp: 'int64' }] }],
    timeoutMs: 'int32 10+',
  },
  response: {
    throttleTimeMs: 'int32 2+ = 0',
    topics: [
      {
        name: 'string',
        partitions: [
          { partitionIndex: 'int32', errorCode: 'int16', timestamp: 'int64 = -1', offset: 'int64 = -1', leaderEpoch: 'int32 4+ = -1' },
        ],
      },
    ],
  },
} as const

export const INIT_PRODUCER_ID = {
  key: 22,
  flexible: 2,
  request: {
    transactionalId: 'string?',
    transactionTimeoutMs: 'int32',
    producerId: 'int64 3+ = -1',
    producerEpoch: 'int16 3+ = -1',
  },
  response: { throttleTimeMs: 'int32 = 0', errorCode: 'int16', producerId: 'int64 = -1', producerEpoch: 'int16 = -1' },
} as const

export const OFFSET_FOR_LEADER_EPOCH = {
  key: 23,
  flexible: 4,
  request: {
    replicaId: 'int32 3+ = -2',
    topics: [{ topic: 'string', partitions: [{ partition: 'int32', currentLeaderEpoch: 'int32 2+ = -1', leaderEpoch: 'int32' }] }],
  },
  response: {
    throttleTimeMs: 'int32 2+ = 0',
    topics: [
      {
        topic: 'string',
        partitions: [{ errorCode: 'int16', partition: 'int32', leaderEpoch: 'int32 1+ = -1', endOffset: 'int64 = -1' }],
      },
    ],
  },
} as const
