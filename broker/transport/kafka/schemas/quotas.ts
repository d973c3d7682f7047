/** Schemas of the client quota APIs. Fields are in wire order and have Kafka's names. */

export const DESCRIBE_CLIENT_QUOTAS = {
  key: 48,
  flexible: 1,
  request: { components: [{ entityType: 'string', matchType: 'int8', match: 'string?' }], strict: 'bool' },
  response: {
    throttleTimeMs: 'int32 = 0',
    errorCode: 'int16',
    errorMessage: 'string?',
    entries: ['?', { entity: [{ entityType: 'string', entityName: 'string?' }], values: [{ key: 'string', value: 'float64' }] }],
  },
} as const

export const ALTER_CLIENT_QUOTAS = {
  key: 49,
  flexible: 1,
  request: {
    entries: [{ entity: [{ entityType: 'string', entityName: 'string?' }], ops: [{ key: 'string', value: 'float64', remove: 'bool' }] }],
    validateOnly: 'bool',
  },
  response: {
    throttleTimeMs: 'int32 = 0',
    entries: [{ errorCode: 'int16', errorMessage: 'string?', entity: [{ entityType: 'string', entityName: 'string?' }] }],
  },
} as const
