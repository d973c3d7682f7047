/** FindCoordinator: returns the node that coordinates a group or a transactional id. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { findCoordinators, type GroupCoordinator } from '../../../groups/operations/groups.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { FIND_COORDINATOR } from '../schemas/metadata.ts'
import { findCoordinators as findTransactionCoordinators } from './transactions.ts'

type Response = Draft<typeof FIND_COORDINATOR.response>

const GROUP_KEY = 0
const TRANSACTION_KEY = 1

/** The error code must be fatal, or clients retry indefinitely. */
const UNKNOWN_KEY_TYPE = {
  errorCode: KAFKA_CODE.invalidRequest,
  errorMessage: 'unsupported coordinator key type: only groups and transactions have coordinators',
} as const

/** The first version in which a request carries several keys. */
const BATCHED_KEYS_SINCE = 4

export async function handleFindCoordinator(
  call: KafkaCall,
  { key, keyType, coordinatorKeys }: Message<typeof FIND_COORDINATOR.request>,
): Promise<Response> {
  const keys = call.version >= BATCHED_KEYS_SINCE ? coordinatorKeys : [key]
  const coordinators = await findByType(call, keyType, keys)
  const { key: _, ...first } = coordinators[0] ?? noCoordinator(key)
  return { ...first, coordinators }
}

type Coordinator = Required<Response>['coordinators'][number] & { readonly errorMessage: string | null }

function noCoordinator(key: string): Coordinator {
  return { key, nodeId: -1, host: '', port: -1, errorCode: KAFKA_CODE.none, errorMessage: null }
}

async function findByType(call: KafkaCall, keyType: number, keys: readonly string[]): Promise<Coordinator[]> {
  if (keyType === GROUP_KEY) return findForGroups(call, keys)
  if (keyType === TRANSACTION_KEY) return findTransactionCoordinators(call, keys)
  return keys.map((key) => ({ ...noCoordinator(key), ...UNKNOWN_KEY_TYPE }))
}

async function findForGroups({ broker, context }: KafkaCall, groups: readonly string[]): Promise<Coordinator[]> {
  try {
    return (await findCoordinators(context, broker, groups)).map(coordinatorOf)
  } catch (error) {
    const refusal = refusalOf(TidemarkError.from(error))
    return groups.map((group) => ({ ...noCoordinator(group), ...refusal }))
  }
}

function coordinatorOf({ group, error, node }: GroupCoordinator): Coordinator {
  if (error !== undefined) return { ...noCoordinator(group), ...refusalOf(error) }
  return { ...noCoordinator(group), ...(node && { nodeId: node.nodeId, host: node.host, port: node.port }) }
}

function refusalOf(error: TidemarkError): Pick<Coordinator, 'errorCode' | 'errorMessage'> {
  return { errorCode: kafkaCodeOf(error, 'group'), errorMessage: error.message }
}
