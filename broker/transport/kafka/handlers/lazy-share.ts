/** Share groups, whose code is loaded by the first request of one: most nodes never see any. */
import type { Broker } from '../../../broker.ts'
import type { Call, Pending } from '../connection.ts'
import type { Draft, Message, Schema } from '../schema.ts'
import type {
  ALTER_SHARE_GROUP_OFFSETS,
  DELETE_SHARE_GROUP_OFFSETS,
  DESCRIBE_SHARE_GROUP_OFFSETS,
  SHARE_ACKNOWLEDGE,
  SHARE_FETCH,
  SHARE_GROUP_DESCRIBE,
  SHARE_GROUP_HEARTBEAT,
} from '../schemas/share.ts'

type Handle<S extends Schema> = (call: Call, request: Message<S['request']>) => Pending<Draft<S['response']>>

async function groups({ lazyGroups, lazyQueues, lazyShares }: Broker): Promise<typeof import('./share-groups.ts')> {
  const [handlers] = await Promise.all([import('./share-groups.ts'), lazyGroups.load(), lazyQueues.load(), lazyShares.load()])
  return handlers
}

async function records({ lazyQueues, lazyShares }: Broker): Promise<typeof import('./share-records.ts')> {
  const [handlers] = await Promise.all([import('./share-records.ts'), lazyQueues.load(), lazyShares.load()])
  return handlers
}

export const handleShareGroupHeartbeat: Handle<typeof SHARE_GROUP_HEARTBEAT> = (call, request) => ({
  response: groups(call.broker).then((handlers) => handlers.handleShareGroupHeartbeat(call, request)),
})

export const handleShareGroupDescribe: Handle<typeof SHARE_GROUP_DESCRIBE> = (call, request) => ({
  response: groups(call.broker).then((handlers) => handlers.handleShareGroupDescribe(call, request)),
})

export const handleDescribeShareGroupOffsets: Handle<typeof DESCRIBE_SHARE_GROUP_OFFSETS> = (call, request) => ({
  response: groups(call.broker).then((handlers) => handlers.handleDescribeShareGroupOffsets(call, request)),
})

export const handleAlterShareGroupOffsets: Handle<typeof ALTER_SHARE_GROUP_OFFSETS> = (call, request) => ({
  response: groups(call.broker).then((handlers) => handlers.handleAlterShareGroupOffsets(call, request)),
})

export const handleDeleteShareGroupOffsets: Handle<typeof DELETE_SHARE_GROUP_OFFSETS> = (call, request) => ({
  response: groups(call.broker).then((handlers) => handlers.handleDeleteShareGroupOffsets(call, request)),
})

export const handleShareAcknowledge: Handle<typeof SHARE_ACKNOWLEDGE> = (call, request) => ({
  response: records(call.broker).then((handlers) => handlers.handleShareAcknowledge(call, request)),
})

export const handleShareFetch: Handle<typeof SHARE_FETCH> = (call, request) => {
  const begun = records(call.broker).then((handlers) => handlers.handleShareFetch(call, request))
  const then = (act: (pending: Pending<unknown>) => void): void => void begun.then(act, () => {})
  return {
    response: begun.then(({ response }) => response),
    hurry: () => then((pending) => pending.hurry?.()),
    cancel: () => then((pending) => pending.cancel?.()),
    sent: (hasLeft) => then((pending) => pending.sent?.(hasLeft)),
  }
}
