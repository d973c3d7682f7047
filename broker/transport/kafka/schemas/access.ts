/** Schemas of the ACL and SCRAM credential APIs. Fields are in wire order and have Kafka's names. */

const ERROR = { errorCode: 'int16', errorMessage: 'string?' } as const
const RESOURCE = { resourceType: 'int8', resourceName: 'string', patternType: 'int8' } as const
const ACL = { principal: 'string', host: 'string', operation: 'int8', permissionType: 'int8' } as const
const FILTER = {
  resourceTypeFilter: 'int8',
  resourceNameFilter: 'string?',
  patternTypeFilter: 'int8',
  principalFilter: 'string?',
  hostFilter: 'string?',
  operation: 'int8',
  permissionType: 'int8',
} as const

export const DESCRIBE_ACLS = {
  key: 29,
  flexible: 2,
  request: FILTER,
  response: { throttleTimeMs: 'int32 = 0', ...ERROR, resources: [{ ...RESOURCE, acls: [ACL] }] },
} as const

export const CREATE_ACLS = {
  key: 30,
  flexible: 2,
  request: { creations: [{ ...RESOURCE, ...ACL }] },
  response: { throttleTimeMs: 'int32 = 0', results: [ERROR] },
} as const

export const DELETE_ACLS = {
  key: 31,
  flexible: 2,
  request: { filters: [FILTER] },
  response: { throttleTimeMs: 'int32 = 0', filterResults: [{ ...ERROR, matchingAcls: [{ ...ERROR, ...RESOURCE, ...ACL }] }] },
} as const

export const DESCRIBE_USER_SCRAM_CREDENTIALS = {
  key: 50,
  flexible: 0,
  request: { users: ['?', { name: 'string' }] },
  response: {
    throttleTimeMs: 'int32 = 0',
    ...ERROR,
    results: [{ user: 'string', ...ERROR, credentialInfos: [{ mechanism: 'int8', iterations: 'int32' }] }],
  },
} as const

export const ALTER_USER_SCRAM_CREDENTIALS = {
  key: 51,
  flexible: 0,
  request: {
    deletions: [{ name: 'string', mechanism: 'int8' }],
    upsertions: [{ name: 'string', mechanism: 'int8', iterations: 'int32', salt: 'bytes', saltedPassword: 'bytes' }],
  },
  response: { throttleTimeMs: 'int32 = 0', results: [{ user: 'string', ...ERROR }] },
} as const
