/** Schemas of the share group APIs. Fields are in wire order and have Kafka's names. */

const OF_TOPIC = { topicId: 'uuid', partitions: ['int32'] } as const

export const SHARE_GROUP_HEARTBEAT = {
  key: 76,
  flexible: 0,
  request: {
    groupId: 'string',
    memberId: 'string',
    memberEpoch: 'int32',
    rackId: 'string?',
    subscribedTopicNames: ['?', 'string'],
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    errorMessage: 'string?',
    memberId: 'string?',
    memberEpoch: 'int32 = 0',
    heartbeatIntervalMs: 'int32 = 0',
    assignment: { $: '?', topicPartitions: [OF_TOPIC] },
  },
} as const

export const SHARE_GROUP_DESCRIBE = {
  key: 77,
  flexible: 0,
  request: { groupIds: ['string'], includeAuthorizedOperations: 'bool' },
  response: {
    throttleTimeMs: 'int32 = 0',
    groups: [
      {
        errorCode: 'int16',
        errorMessage: 'string?',
        groupId: 'string',
        groupState: 'string',
        groupEpoch: 'int32',
        assignmentEpoch: 'int32',
        assignorName: 'string',
        members: [
          {
            memberId: 'string',
            rackId: 'string?',
            memberEpoch: 'int32',
            clientId: 'string',
            clientHost: 'string',
            subscribedTopicNames: ['string'],
            assignment: { topicPartitions: [{ topicId: 'uuid', topicName: 'string', partitions: ['int32'] }] },
          },
        ],
        authorizedOperations: 'int32 = -2147483648',
      },
    ],
  },
} as const

const ERROR = { errorCode: 'int16', errorMessage: 'string?' } as const

export const DESCRIBE_SHARE_GROUP_OFFSETS = {
  key: 90,
  flexible: 0,
  request: { groups: [{ groupId: 'string', topics: ['?', { topicName: 'string', partitions: ['int32'] }] }] },
  response: {
    throttleTimeMs: 'int32 = 0',
    groups: [
      {
        groupId: 'string',
        topics: [
          {
            topicName: 'string',
            topicId: 'uuid',
            partitions: [{ partitionIndex: 'int32', startOffset: 'int64', leaderEpoch: 'int32', lag: 'int64 1+ = -1', ...ERROR }],
          },
        ],
        ...ERROR,
      },
    ],
  },
} as const

export const ALTER_SHARE_GROUP_OFFSETS = {
  key: 91,
  flexible: 0,
  request: { groupId: 'string', topics: [{ topicName: 'string', partitions: [{ partitionIndex: 'int32', startOffset: 'int64' }] }] },
  response: {
    throttleTimeMs: 'int32 = 0',
    ...ERROR,
    responses: [{ topicName: 'string', topicId: 'uuid', partitions: [{ partitionIndex: 'int32', ...ERROR }] }],
  },
} as const

export const DELETE_SHARE_GROUP_OFFSETS = {
  key: 92,
  flexible: 0,
  request: { groupId: 'string', topics: [{ topicName: 'string' }] },
  response: { throttleTimeMs: 'int32 = 0', ...ERROR, responses: [{ topicName: 'string', topicId: 'uuid', ...ERROR }] },
} as const

const ACKNOWLEDGEMENTS = [{ firstOffset: 'int64', lastOffset: 'int64', acknowledgeTypes: ['int8'] }] as const
const ACKNOWLEDGED = [{ topicId: 'uuid', partitions: [{ partitionIndex: 'int32', acknowledgementBatches: ACKNOWLEDGEMENTS }] }] as const
const LEADER = { leaderId: 'int32', leaderEpoch: 'int32' } as const
const NODE_ENDPOINTS = [{ nodeId: 'int32', host: 'string', port: 'int32', rack: 'string?' }] as const

export const SHARE_FETCH = {
  key: 78,
  flexible: 0,
  request: {
    groupId: 'string?',
    memberId: 'string?',
    shareSessionEpoch: 'int32',
    maxWaitMs: 'int32',
    minBytes: 'int32',
    maxBytes: 'int32',
    maxRecords: 'int32',
    batchSize: 'int32',
    shareAcquireMode: 'int8 2+ = 0',
    isRenewAck: 'bool 2+ = false',
    topics: ACKNOWLEDGED,
    forgottenTopicsData: [OF_TOPIC],
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    errorMessage: 'string?',
    acquisitionLockTimeoutMs: 'int32 = 0',
    responses: [
      {
        topicId: 'uuid',
        partitions: [
          {
            partitionIndex: 'int32',
            errorCode: 'int16',
            errorMessage: 'string?',
            acknowledgeErrorCode: 'int16',
            acknowledgeErrorMessage: 'string?',
            currentLeader: LEADER,
            records: 'records',
            acquiredRecords: [{ firstOffset: 'int64', lastOffset: 'int64', deliveryCount: 'int16' }],
          },
        ],
      },
    ],
    nodeEndpoints: NODE_ENDPOINTS,
  },
} as const

export const SHARE_ACKNOWLEDGE = {
  key: 79,
  flexible: 0,
  request: {
    groupId: 'string?',
    memberId: 'string?',
    shareSessionEpoch: 'int32',
    isRenewAck: 'bool 2+ = false',
    topics: ACKNOWLEDGED,
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    errorMessage: 'string?',
    acquisitionLockTimeoutMs: 'int32 2+ = 0',
    responses: [
      {
        topicId: 'uuid',
        partitions: [{ partitionIndex: 'int32', errorCode: 'int16', errorMessage: 'string?', currentLeader: LEADER }],
      },
    ],
    nodeEndpoints: NODE_ENDPOINTS,
  },
} as const
