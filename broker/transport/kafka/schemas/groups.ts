/** Schemas of the consumer group and committed offset APIs. Fields are in wire order and have Kafka's names. */

const MEMBER_OF_GROUP = { groupId: 'string', generationId: 'int32', memberId: 'string', groupInstanceId: 'string? 3+' } as const

export const OFFSET_COMMIT = {
  key: 8,
  flexible: 8,
  request: {
    groupId: 'string',
    generationIdOrMemberEpoch: 'int32 1+ = -1',
    memberId: 'string 1+',
    groupInstanceId: 'string? 7+',
    retentionTimeMs: 'int64 2-4 = -1',
    topics: [
      {
        name: 'string',
        partitions: [
          {
            partitionIndex: 'int32',
            committedOffset: 'int64',
            committedLeaderEpoch: 'int32 6+ = -1',
            committedMetadata: 'string?',
          },
        ],
      },
    ],
  },
  response: {
    throttleTimeMs: 'int32 3+ = 0',
    topics: [{ name: 'string', partitions: [{ partitionIndex: 'int32', errorCode: 'int16' }] }],
  },
} as const

const FETCHED_OFFSET = {
  partitionIndex: 'int32',
  committedOffset: 'int64',
  committedLeaderEpoch: 'int32 5+ = -1',
  metadata: 'string?',
  errorCode: 'int16',
} as const

export const OFFSET_FETCH = {
  key: 9,
  flexible: 6,
  request: {
    groupId: 'string 0-7 = ""',
    topics: ['? 0-7', { name: 'string', partitionIndexes: ['int32'] }],
    groups: [
      '8+ = []',
      {
        groupId: 'string',
        memberId: 'string? 9+',
        memberEpoch: 'int32 9+ = -1',
        topics: ['?', { name: 'string', partitionIndexes: ['int32'] }],
      },
    ],
    requireStable: 'bool 7+ = false',
  },
  response: {
    throttleTimeMs: 'int32 3+ = 0',
    topics: ['0-7 = []', { name: 'string', partitions: [FETCHED_OFFSET] }],
    errorCode: 'int16 2-7 = 0',
    groups: ['8+ = []', { groupId: 'string', topics: [{ name: 'string', partitions: [FETCHED_OFFSET] }], errorCode: 'int16' }],
  },
} as const

export const JOIN_GROUP = {
  key: 11,
  flexible: 6,
  request: {
    groupId: 'string',
    sessionTimeoutMs: 'int32',
    rebalanceTimeoutMs: 'int32 1+ = -1',
    memberId: 'string',
    groupInstanceId: 'string? 5+',
    protocolType: 'string',
    protocols: [{ name: 'string', metadata: 'bytes' }],
    reason: 'string? 8+',
  },
  response: {
    throttleTimeMs: 'int32 2+ = 0',
    errorCode: 'int16',
    generationId: 'int32 = -1',
    protocolType: 'string? 7+',
    protocolName: 'string?',
    leader: 'string',
    skipAssignment: 'bool 9+ = false',
    memberId: 'string',
    members: [{ memberId: 'string', groupInstanceId: 'string? 5+', metadata: 'bytes' }],
  },
} as const

export const HEARTBEAT = {
  key: 12,
  flexible: 4,
  request: MEMBER_OF_GROUP,
  response: { throttleTimeMs: 'int32 1+ = 0', errorCode: 'int16' },
} as const

export const LEAVE_GROUP = {
  key: 13,
  flexible: 4,
  request: {
    groupId: 'string',
    memberId: 'string 0-2 = ""',
    members: ['3+ = []', { memberId: 'string', groupInstanceId: 'string?', reason: 'string? 5+' }],
  },
  response: {
    throttleTimeMs: 'int32 1+ = 0',
    errorCode: 'int16',
    members: ['3+ = []', { memberId: 'string', groupInstanceId: 'string?', errorCode: 'int16' }],
  },
} as const

export const SYNC_GROUP = {
  key: 14,
  flexible: 4,
  request: {
    ...MEMBER_OF_GROUP,
    protocolType: 'string? 5+',
    protocolName: 'string? 5+',
    assignments: [{ memberId: 'string', assignment: 'bytes' }],
  },
  response: {
    throttleTimeMs: 'int32 1+ = 0',
    errorCode: 'int16',
    protocolType: 'string? 5+',
    protocolName: 'string? 5+',
    assignment: 'bytes',
  },
} as const

export const DESCRIBE_GROUPS = {
  key: 15,
  flexible: 5,
  request: { groups: ['string'], includeAuthorizedOperations: 'bool 3+ = false' },
  response: {
    throttleTimeMs: 'int32 1+ = 0',
    groups: [
      {
        errorCode: 'int16',
        groupId: 'string',
        groupState: 'string',
        protocolType: 'string',
        protocolData: 'string',
        members: [
          {
            memberId: 'string',
            groupInstanceId: 'string? 4+',
            clientId: 'string',
            clientHost: 'string',
            memberMetadata: 'bytes',
            memberAssignment: 'bytes',
          },
        ],
        authorizedOperations: 'int32 3+ = -2147483648',
      },
    ],
  },
} as const

export const LIST_GROUPS = {
  key: 16,
  flexible: 3,
  request: { statesFilter: ['4+ = []', 'string'], typesFilter: ['5+ = []', 'string'] },
  response: {
    throttleTimeMs: 'int32 1+ = 0',
    errorCode: 'int16',
    groups: [{ groupId: 'string', protocolType: 'string', groupState: 'string 4+', groupType: 'string 5+' }],
  },
} as const

export const DELETE_GROUPS = {
  key: 42,
  flexible: 2,
  request: { groupsNames: ['string'] },
  response: { throttleTimeMs: 'int32 = 0', results: [{ groupId: 'string', errorCode: 'int16' }] },
} as const

export const OFFSET_DELETE = {
  key: 47,
  flexible: 1,
  request: { groupId: 'string', topics: [{ name: 'string', partitions: [{ partitionIndex: 'int32' }] }] },
  response: {
    errorCode: 'int16',
    throttleTimeMs: 'int32 = 0',
    topics: [{ name: 'string', partitions: [{ partitionIndex: 'int32', errorCode: 'int16' }] }],
  },
} as const

const OF_TOPIC = { topicId: 'uuid', partitions: ['int32'] } as const

export const CONSUMER_GROUP_HEARTBEAT = {
  key: 68,
  flexible: 0,
  request: {
    groupId: 'string',
    memberId: 'string',
    memberEpoch: 'int32',
    instanceId: 'string?',
    rackId: 'string?',
    rebalanceTimeoutMs: 'int32 = -1',
    subscribedTopicNames: ['?', 'string'],
    subscribedTopicRegex: 'string? 1+',
    serverAssignor: 'string?',
    topicPartitions: ['?', OF_TOPIC],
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

const ASSIGNMENT = { topicPartitions: [{ topicId: 'uuid', topicName: 'string', partitions: ['int32'] }] } as const

export const CONSUMER_GROUP_DESCRIBE = {
  key: 69,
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
            instanceId: 'string?',
            rackId: 'string?',
            memberEpoch: 'int32',
            clientId: 'string',
            clientHost: 'string',
            subscribedTopicNames: ['string'],
            subscribedTopicRegex: 'string?',
            assignment: ASSIGNMENT,
            targetAssignment: ASSIGNMENT,
            memberType: 'int8 1+ = -1',
          },
        ],
        authorizedOperations: 'int32 = -2147483648',
      },
    ],
  },
} as const
