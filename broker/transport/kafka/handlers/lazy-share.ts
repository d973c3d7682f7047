/** Loads the share group handlers on the first share request, because most nodes never receive one. */
import type { Broker } from '../../../broker.ts'
import type { KafkaCall, PendingResponse } from '../call.ts'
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

type Handle<S extends Schema> = (call: KafkaCall, request: Message<S['request']>) => PendingResponse<Draft<S['response']>>

async function loadGroupHandlers({ lazyGroups, lazyQueues, lazyShares }: Broker): Promise<typeof import('./share-groups.ts')> {
  const [handlers] = await Promise.all([import('./share-groups.ts'), lazyGroups.load(), lazyQueues.load(), lazyShares.load()])
  return handlers
}

async function loadRecordHandlers({ lazyQueues, lazyShares }: Broker): Promise<typeof import('./share-records.ts')> {
  const [handlers] = await Promise.all([import('./share-records.ts'), lazyQueues.load(), lazyShares.load()])
  return handlers
}

export const handleShareGroupHeartbeat: Handle<typeof SHARE_GROUP_HEARTBEAT> = (call, request) => ({
  response: loadGroupHandlers(call.broker).then((handlers) => handlers.handleShareGroupHeartbeat(call, request)),
})

export const handleShareGroupDescribe: Handle<typeof SHARE_GROUP_DESCRIBE> = (call, request) => ({
  response: loadGroupHandlers(call.broker).then((handlers) => handlers.handleShareGroupDescribe(call, request)),
})

export const handleDescribeShareGroupOffsets: Handle<typeof DESCRIBE_SHARE_GROUP_OFFSETS> = (call, request) => ({
  response: loadGroupHandlers(call.broker).then((handlers) => handlers.handleDescribeShareGroupOffsets(call, request)),
})

export const handleAlterShareGroupOffsets: Handle<typeof ALTER_SHARE_GROUP_OFFSETS> = (call, request) => ({
  response: loadGroupHandlers(call.broker).then((handlers) => handlers.handleAlterShareGroupOffsets(call, request)),
})

export const handleDeleteShareGroupOffsets: Handle<typeof DELETE_SHARE_GROUP_OFFSETS> = (call, request) => ({
  response: loadGroupHandlers(call.broker).then((handlers) => handlers.handleDeleteShareGroupOffsets(call, request)),
})

export const handleShareAcknowledge: Handle<typeof SHARE_ACKNOWLEDGE> = (call, request) => ({
  response: loadRecordHandlers(call.broker).then((handlers) => handlers.handleShareAcknowledge(call, request)),
})

export const handleShareFetch: Handle<typeof SHARE_FETCH> = (call, request) => {
  const started = loadRecordHandlers(call.broker).then((handlers) => handlers.handleShareFetch(call, request))
  const then = (act: (pending: PendingResponse<unknown>) => void): void => void started.then(act, () => {})
  return {
    response: started.then(({ response }) => response),
    completeNow: () => then((pending) => pending.completeNow?.()),
    cancel: () => then((pending) => pending.cancel?.()),
    sent: (wasWritten) => then((pending) => pending.sent?.(wasWritten)),
  }
}
