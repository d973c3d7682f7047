/** FindCoordinator: the node that a consumer group belongs to. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { findCoordinators, type GroupCoordinator } from '../../../groups/operations/groups.ts'
import type { Call } from '../connection.ts'
import { KAFKA_CODE, kafkaCodeOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { FIND_COORDINATOR } from '../schemas/metadata.ts'

type Response = Draft<typeof FIND_COORDINATOR.response>

const GROUP_KEY = 0

/** What there is not yet. Clients ask again and again, unless the code tells them that it is of no use. */
const REFUSED: ReadonlyMap<number, Pick<Coordinator, 'errorCode' | 'errorMessage'>> = new Map([
  [1, { errorCode: KAFKA_CODE.transactionalIdAuthorizationFailed, errorMessage: 'tidemark has no transactions yet' }],
])
const UNKNOWN_KIND = { errorCode: KAFKA_CODE.invalidRequest, errorMessage: 'only groups have coordinators' } as const

/** From here on a request has several keys. */
const HAS_KEYS = 4

export async function handleFindCoordinator(
  call: Call,
  { key, keyType, coordinatorKeys }: Message<typeof FIND_COORDINATOR.request>,
): Promise<Response> {
  const keys = call.version >= HAS_KEYS ? coordinatorKeys : [key]
  const coordinators =
    keyType === GROUP_KEY ? await find(call, keys) : keys.map((one) => ({ ...nobody(one), ...(REFUSED.get(keyType) ?? UNKNOWN_KIND) }))
  const { key: _, ...first } = coordinators[0] ?? nobody(key)
  return { ...first, coordinators }
}

type Coordinator = Required<Response>['coordinators'][number] & { readonly errorMessage: string | null }

function nobody(key: string): Coordinator {
  return { key, nodeId: -1, host: '', port: -1, errorCode: KAFKA_CODE.none, errorMessage: null }
}

async function find({ broker, context }: Call, groups: readonly string[]): Promise<Coordinator[]> {
  try {
    await broker.lazyGroups.load()
    return (await findCoordinators(context, broker, groups)).map(coordinatorOf)
  } catch (error) {
    const refusal = refusalOf(TidemarkError.from(error))
    return groups.map((group) => ({ ...nobody(group), ...refusal }))
  }
}

function coordinatorOf({ group, error, node }: GroupCoordinator): Coordinator {
  if (error !== undefined) return { ...nobody(group), ...refusalOf(error) }
  return { ...nobody(group), ...(node && { nodeId: node.nodeId, host: node.host, port: node.port }) }
}

function refusalOf(error: TidemarkError): Pick<Coordinator, 'errorCode' | 'errorMessage'> {
  return { errorCode: kafkaCodeOf(error, 'group'), errorMessage: error.message }
}
