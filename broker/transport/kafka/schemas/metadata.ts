/** Schemas of the APIs for version negotiation, SASL, and cluster and coordinator discovery. */

export const METADATA = {
  key: 3,
  flexible: 9,
  request: {
    topics: ['?', { topicId: 'uuid 10+', name: 'string?' }],
    allowAutoTopicCreation: 'bool 4+ = true',
    includeClusterAuthorizedOperations: 'bool 8-10 = false',
    includeTopicAuthorizedOperations: 'bool 8+ = false',
  },
  response: {
    throttleTimeMs: 'int32 3+ = 0',
    brokers: [{ nodeId: 'int32', host: 'string', port: 'int32', rack: 'string? 1+' }],
    clusterId: 'string? 2+',
    controllerId: 'int32 1+ = -1',
    topics: [
      {
        errorCode: 'int16',
        name: 'string?',
        topicId: 'uuid 10+',
        isInternal: 'bool 1+',
        partitions: [
          {
            errorCode: 'int16',
            partitionIndex: 'int32',
            leaderId: 'int32',
            leaderEpoch: 'int32 7+ = -1',
            replicaNodes: ['int32'],
            isrNodes: ['int32'],
            offlineReplicas: ['5+ = []', 'int32'],
          },
        ],
        topicAuthorizedOperations: 'int32 8+ = -2147483648',
      },
    ],
    clusterAuthorizedOperations: 'int32 8-10 = -2147483648',
  },
} as const

export const SASL_HANDSHAKE = {
  key: 17,
  flexible: Number.POSITIVE_INFINITY,
  request: { mechanism: 'string' },
  response: { errorCode: 'int16', mechanisms: ['string'] },
} as const

export const SASL_AUTHENTICATE = {
  key: 36,
  flexible: 2,
  request: { authBytes: 'bytes' },
  response: { errorCode: 'int16', errorMessage: 'string?', authBytes: 'bytes', sessionLifetimeMs: 'int64 1+ = 0' },
} as const

export const API_VERSIONS = {
  key: 18,
  flexible: 3,
  request: { clientSoftwareName: 'string 3+', clientSoftwareVersion: 'string 3+' },
  response: {
    errorCode: 'int16',
    apiKeys: [{ apiKey: 'int16', minVersion: 'int16', maxVersion: 'int16' }],
    throttleTimeMs: 'int32 1+ = 0',
    supportedFeatures: ['3+ tag0', { name: 'string', minVersion: 'int16', maxVersion: 'int16' }],
    finalizedFeaturesEpoch: 'int64 3+ tag1 = -1',
    finalizedFeatures: ['3+ tag2', { name: 'string', maxVersionLevel: 'int16', minVersionLevel: 'int16' }],
    zkMigrationReady: 'bool 3+ tag3',
  },
} as const

export const DESCRIBE_CLUSTER = {
  key: 60,
  flexible: 0,
  request: { includeClusterAuthorizedOperations: 'bool', endpointType: 'int8 1+ = 1' },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    errorMessage: 'string?',
    endpointType: 'int8 1+ = 1',
    clusterId: 'string',
    controllerId: 'int32 = -1',
    brokers: [{ brokerId: 'int32', host: 'string', port: 'int32', rack: 'string?' }],
    clusterAuthorizedOperations: 'int32 = -2147483648',
  },
} as const

export const FIND_COORDINATOR = {
  key: 10,
  flexible: 3,
  request: { key: 'string 0-3 = ""', keyType: 'int8 1+', coordinatorKeys: ['4+', 'string'] },
  response: {
    throttleTimeMs: 'int32 1+ = 0',
    errorCode: 'int16 0-3',
    errorMessage: 'string? 1-3',
    nodeId: 'int32 0-3',
    host: 'string 0-3',
    port: 'int32 0-3',
    coordinators: ['4+', { key: 'string', nodeId: 'int32', host: 'string', port: 'int32', errorCode: 'int16', errorMessage: 'string?' }],
  },
} as const

const QUORUM_REPLICAS = [
  {
    replicaId: 'int32',
    replicaDirectoryId: 'uuid 2+',
    logEndOffset: 'int64',
    lastFetchTimestamp: 'int64 1+ = -1',
    lastCaughtUpTimestamp: 'int64 1+ = -1',
  },
] as const

export const DESCRIBE_QUORUM = {
  key: 55,
  flexible: 0,
  request: { topics: [{ topicName: 'string', partitions: [{ partitionIndex: 'int32' }] }] },
  response: {
    errorCode: 'int16',
    errorMessage: 'string? 2+',
    topics: [
      {
        topicName: 'string',
        partitions: [
          {
            partitionIndex: 'int32',
            errorCode: 'int16',
            errorMessage: 'string? 2+',
            leaderId: 'int32',
            leaderEpoch: 'int32',
            highWatermark: 'int64',
            currentVoters: QUORUM_REPLICAS,
            observers: QUORUM_REPLICAS,
          },
        ],
      },
    ],
    nodes: ['2+ = []', { nodeId: 'int32', listeners: [{ name: 'string', host: 'string', port: 'uint16' }] }],
  },
} as const
