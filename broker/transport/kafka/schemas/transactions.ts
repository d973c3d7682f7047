/** Schemas of the transaction APIs. Fields are in wire order and have Kafka's names. InitProducerId is in `data.ts`. */

const PRODUCER = { producerId: 'int64', producerEpoch: 'int16' } as const
const TOPIC_RESULT = { name: 'string', partitions: [{ partitionIndex: 'int32', errorCode: 'int16' }] } as const
const TOPIC_PARTITIONS = { name: 'string', partitionIndexes: ['int32'] } as const

/** Versions 0 to 3. Later versions have a different layout, and only Kafka's brokers send them. */
export const ADD_PARTITIONS_TO_TXN = {
  key: 24,
  flexible: 3,
  request: { transactionalId: 'string', ...PRODUCER, topics: [{ name: 'string', partitions: ['int32'] }] },
  response: { throttleTimeMs: 'int32 = 0', results: [TOPIC_RESULT] },
} as const

export const ADD_OFFSETS_TO_TXN = {
  key: 25,
  flexible: 3,
  request: { transactionalId: 'string', ...PRODUCER, groupId: 'string' },
  response: { throttleTimeMs: 'int32 = 0', errorCode: 'int16' },
} as const

export const END_TXN = {
  key: 26,
  flexible: 3,
  request: { transactionalId: 'string', ...PRODUCER, committed: 'bool' },
  response: { throttleTimeMs: 'int32 = 0', errorCode: 'int16', producerId: 'int64 5+ = -1', producerEpoch: 'int16 5+ = -1' },
} as const

export const WRITE_TXN_MARKERS = {
  key: 27,
  flexible: 1,
  request: { markers: [{ ...PRODUCER, transactionResult: 'bool', topics: [TOPIC_PARTITIONS], coordinatorEpoch: 'int32' }] },
  response: { markers: [{ producerId: 'int64', topics: [TOPIC_RESULT] }] },
} as const

export const TXN_OFFSET_COMMIT = {
  key: 28,
  flexible: 3,
  request: {
    transactionalId: 'string',
    groupId: 'string',
    ...PRODUCER,
    generationId: 'int32 3+ = -1',
    memberId: 'string 3+ = ""',
    groupInstanceId: 'string? 3+',
    topics: [
      {
        name: 'string',
        partitions: [
          { partitionIndex: 'int32', committedOffset: 'int64', committedLeaderEpoch: 'int32 2+ = -1', committedMetadata: 'string?' },
        ],
      },
    ],
  },
  response: { throttleTimeMs: 'int32 = 0', topics: [TOPIC_RESULT] },
} as const

export const DESCRIBE_PRODUCERS = {
  key: 61,
  flexible: 0,
  request: { topics: [TOPIC_PARTITIONS] },
  response: {
    throttleTimeMs: 'int32 = 0',
    topics: [
      {
        name: 'string',
        partitions: [
          {
            partitionIndex: 'int32',
            errorCode: 'int16',
            errorMessage: 'string?',
            activeProducers: [
              {
                producerId: 'int64',
                producerEpoch: 'int32',
                lastSequence: 'int32 = -1',
                lastTimestamp: 'int64 = -1',
                coordinatorEpoch: 'int32 = -1',
                currentTxnStartOffset: 'int64 = -1',
              },
            ],
          },
        ],
      },
    ],
  },
} as const

export const DESCRIBE_TRANSACTIONS = {
  key: 65,
  flexible: 0,
  request: { transactionalIds: ['string'] },
  response: {
    throttleTimeMs: 'int32 = 0',
    transactionStates: [
      {
        errorCode: 'int16',
        transactionalId: 'string',
        transactionState: 'string = ""',
        transactionTimeoutMs: 'int32 = 0',
        transactionStartTimeMs: 'int64 = 0',
        producerId: 'int64 = 0',
        producerEpoch: 'int16 = 0',
        topics: [{ topic: 'string', partitions: ['int32'] }],
      },
    ],
  },
} as const

export const LIST_TRANSACTIONS = {
  key: 66,
  flexible: 0,
  request: {
    stateFilters: ['string'],
    producerIdFilters: ['int64'],
    durationFilter: 'int64 1+ = -1',
    transactionalIdPattern: 'string? 2+',
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    unknownStateFilters: ['string'],
    transactionStates: [{ transactionalId: 'string', producerId: 'int64', transactionState: 'string' }],
  },
} as const
