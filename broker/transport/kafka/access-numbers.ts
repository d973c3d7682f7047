/** Maps ACL operations and resource types to their numeric codes in the Kafka protocol. */
import type { Access, AclOperation, ResourceType } from '../../access/access.ts'

/** The Kafka code that matches any value in an ACL filter. */
export const ANY = 1

export const OPERATIONS: Readonly<Record<AclOperation, number>> = {
  all: 2,
  read: 3,
  write: 4,
  create: 5,
  delete: 6,
  alter: 7,
  describe: 8,
  'cluster-action': 9,
  'describe-configs': 10,
  'alter-configs': 11,
  'idempotent-write': 12,
}

export const RESOURCE_TYPES: Readonly<Record<Exclude<ResourceType, 'subject'>, number>> = {
  topic: 2,
  group: 3,
  cluster: 4,
  'transactional-id': 5,
}

/**
 * Returns the name for a Kafka code. For an unknown code it returns an invalid name such as `number 99`, which later validation rejects.
 */
export function nameOfCode(numbers: Readonly<Record<string, number>>, number: number): string {
  return Object.entries(numbers).find(([, one]) => one === number)?.[0] ?? `number ${number}`
}

const ON_DATA: readonly AclOperation[] = ['read', 'describe', 'delete', 'describe-configs', 'alter-configs']

/** The operations that Kafka defines for each resource type. */
const OPERATIONS_BY_RESOURCE: Readonly<Record<'topic' | 'group' | 'cluster', readonly AclOperation[]>> = {
  topic: [...ON_DATA, 'write', 'create', 'alter'],
  group: ON_DATA,
  cluster: ['create', 'alter', 'describe', 'cluster-action', 'describe-configs', 'alter-configs', 'idempotent-write'],
}

/** The operations that the principal may perform on a resource, as Kafka's `authorizedOperations` bit field. */
export function authorizedOperations(access: Access, type: 'topic' | 'group' | 'cluster', name: string): number {
  return OPERATIONS_BY_RESOURCE[type].reduce(
    (bits, operation) => (access.allows(operation, type, name) ? bits | (1 << OPERATIONS[operation]) : bits),
    0,
  )
}
