/** FindCoordinator: returns the node that coordinates a group or a transactional id. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { fromErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import { findCoordinators } from '../../../groups/operations/groups.ts'
import { findTransactionCoordinators } from '../../../transactions/operations/kafka-transactions.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf, KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { FIND_COORDINATOR } from '../schemas/metadata.ts'
import { coordinatorCodeOf, logRefusal } from '../transaction-errors.ts'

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
  if (keyType === TRANSACTION_KEY) return findForTransactions(call, keys)
  return keys.map((key) => ({ ...noCoordinator(key), ...UNKNOWN_KEY_TYPE }))
}

async function findForGroups({ broker, context }: KafkaCall, groups: readonly string[]): Promise<Coordinator[]> {
  const failed = (group: string, error: TidemarkError): Coordinator => ({ ...noCoordinator(group), ...errorFieldsOf(error, 'group') })
  try {
    const { coordinators } = await findCoordinators(context, broker, { groups })
    return coordinators.map(({ group, error, nodeId, host, port }) =>
      error === undefined ? { ...noCoordinator(group), nodeId, host, port } : failed(group, fromErrorDetail(error)),
    )
  } catch (error) {
    return groups.map((group) => failed(group, TidemarkError.from(error)))
  }
}

async function findForTransactions(call: KafkaCall, ids: readonly string[]): Promise<Coordinator[]> {
  const found = await findTransactionCoordinators(call.context, call.broker, ids).catch((error: unknown) =>
    ids.map(() => TidemarkError.from(error)),
  )
  return found.map((node, at) => {
    const key = ids[at] as string
    if (!TidemarkError.is(node)) return { ...noCoordinator(key), nodeId: node.nodeId, host: node.host, port: node.port }
    return { ...noCoordinator(key), errorCode: coordinatorCodeOf(logRefusal(call, key, node), call.version, 0), errorMessage: node.message }
  })
}
