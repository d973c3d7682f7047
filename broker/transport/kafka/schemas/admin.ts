/** Schemas of the topic, config and reassignment APIs. Fields are in wire order and have Kafka's names. */

const CONFIG = { name: 'string', value: 'string?' } as const
const RESULT_OF_RESOURCE = { errorCode: 'int16', errorMessage: 'string?', resourceType: 'int8', resourceName: 'string' } as const

export const CREATE_TOPICS = {
  key: 19,
  flexible: 5,
  request: {
    topics: [
      {
        name: 'string',
        numPartitions: 'int32',
        replicationFactor: 'int16',
        assignments: [{ partitionIndex: 'int32', brokerIds: ['int32'] }],
        configs: [CONFIG],
      },
    ],
    timeoutMs: 'int32',
    validateOnly: 'bool 1+ = false',
  },
  response: {
    throttleTimeMs: 'int32 2+ = 0',
    topics: [
      {
        name: 'string',
        topicId: 'uuid 7+',
        errorCode: 'int16',
        errorMessage: 'string? 1+',
        topicConfigErrorCode: 'int16 5+ tag0',
        numPartitions: 'int32 5+ = -1',
        replicationFactor: 'int16 5+ = -1',
        configs: ['? 5+', { name: 'string', value: 'string?', readOnly: 'bool', configSource: 'int8', isSensitive: 'bool' }],
      },
    ],
  },
} as const

export const DELETE_TOPICS = {
  key: 20,
  flexible: 4,
  request: {
    topics: ['6+ = []', { name: 'string?', topicId: 'uuid' }],
    topicNames: ['0-5 = []', 'string'],
    timeoutMs: 'int32',
  },
  response: {
    throttleTimeMs: 'int32 1+ = 0',
    responses: [{ name: 'string?', topicId: 'uuid 6+', errorCode: 'int16', errorMessage: 'string? 5+' }],
  },
} as const

export const DELETE_RECORDS = {
  key: 21,
  flexible: 2,
  request: { topics: [{ name: 'string', partitions: [{ partitionIndex: 'int32', offset: 'int64' }] }], timeoutMs: 'int32' },
  response: {
    throttleTimeMs: 'int32 = 0',
    topics: [{ name: 'string', partitions: [{ partitionIndex: 'int32', lowWatermark: 'int64', errorCode: 'int16' }] }],
  },
} as const

export const DESCRIBE_CONFIGS = {
  key: 32,
  flexible: 4,
  request: {
    resources: [{ resourceType: 'int8', resourceName: 'string', configurationKeys: ['?', 'string'] }],
    includeSynonyms: 'bool 1+ = false',
    includeDocumentation: 'bool 3+ = false',
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    results: [
      {
        ...RESULT_OF_RESOURCE,
        configs: [
          {
            name: 'string',
            value: 'string?',
            readOnly: 'bool',
            configSource: 'int8 1+',
            isSensitive: 'bool',
            synonyms: ['1+ = []', { name: 'string', value: 'string?', source: 'int8' }],
            configType: 'int8 3+ = 0',
            documentation: 'string? 3+',
          },
        ],
      },
    ],
  },
} as const

export const ALTER_CONFIGS = {
  key: 33,
  flexible: 2,
  request: { resources: [{ resourceType: 'int8', resourceName: 'string', configs: [CONFIG] }], validateOnly: 'bool' },
  response: { throttleTimeMs: 'int32 = 0', responses: [RESULT_OF_RESOURCE] },
} as const

export const INCREMENTAL_ALTER_CONFIGS = {
  key: 44,
  flexible: 1,
  request: {
    resources: [{ resourceType: 'int8', resourceName: 'string', configs: [{ name: 'string', configOperation: 'int8', value: 'string?' }] }],
    validateOnly: 'bool',
  },
  response: { throttleTimeMs: 'int32 = 0', responses: [RESULT_OF_RESOURCE] },
} as const

export const DESCRIBE_LOG_DIRS = {
  key: 35,
  flexible: 2,
  request: { topics: ['?', { topic: 'string', partitions: ['int32'] }] },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16 3+ = 0',
    results: [
      {
        errorCode: 'int16',
        logDir: 'string',
        topics: [
          { name: 'string', partitions: [{ partitionIndex: 'int32', partitionSize: 'int64', offsetLag: 'int64', isFutureKey: 'bool' }] },
        ],
        totalBytes: 'int64 4+ = -1',
        usableBytes: 'int64 4+ = -1',
      },
    ],
  },
} as const

export const CREATE_PARTITIONS = {
  key: 37,
  flexible: 2,
  request: {
    topics: [{ name: 'string', count: 'int32', assignments: ['?', { brokerIds: ['int32'] }] }],
    timeoutMs: 'int32',
    validateOnly: 'bool',
  },
  response: { throttleTimeMs: 'int32 = 0', results: [{ name: 'string', errorCode: 'int16', errorMessage: 'string?' }] },
} as const

export const ELECT_LEADERS = {
  key: 43,
  flexible: 2,
  request: {
    electionType: 'int8 1+ = 0',
    topicPartitions: ['?', { topic: 'string', partitions: ['int32'] }],
    timeoutMs: 'int32',
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16 1+ = 0',
    replicaElectionResults: [{ topic: 'string', partitionResult: [{ partitionId: 'int32', errorCode: 'int16', errorMessage: 'string?' }] }],
  },
} as const

export const ALTER_PARTITION_REASSIGNMENTS = {
  key: 45,
  flexible: 0,
  request: {
    timeoutMs: 'int32',
    topics: [{ name: 'string', partitions: [{ partitionIndex: 'int32', replicas: ['?', 'int32'] }] }],
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    errorMessage: 'string?',
    responses: [{ name: 'string', partitions: [{ partitionIndex: 'int32', errorCode: 'int16', errorMessage: 'string?' }] }],
  },
} as const

export const LIST_PARTITION_REASSIGNMENTS = {
  key: 46,
  flexible: 0,
  request: { timeoutMs: 'int32', topics: ['?', { name: 'string', partitionIndexes: ['int32'] }] },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    errorMessage: 'string?',
    topics: [
      {
        name: 'string',
        partitions: [{ partitionIndex: 'int32', replicas: ['int32'], addingReplicas: ['int32'], removingReplicas: ['int32'] }],
      },
    ],
  },
} as const
