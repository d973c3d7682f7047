/** Delayed records as a program sends them that was made from the contract, and what becomes of them. */
import type { Message, Tidemark } from '../../../client/index.ts'
import {
  type DeepPartial,
  type DelayRecordsResponse,
  DelayRecordsRequest,
  SchedulesService,
} from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { callGrpc, targetOf } from '../grpc-support.ts'
import type { Deployment } from '../topologies.ts'

type Request = DeepPartial<DelayRecordsRequest>

export function delayRecords(cluster: Deployment, request: Request): Promise<DelayRecordsResponse> {
  return callGrpc(targetOf(cluster), SchedulesService.delayRecords, DelayRecordsRequest.fromPartial(request))
}

/** The first records that a topic gets, as they come. */
export async function arrivals(tm: Tidemark, topic: string, count: number): Promise<Message<Buffer, Buffer>[]> {
  const messages: Message<Buffer, Buffer>[] = []
  for await (const message of tm.consumer(topic, { start: 'earliest' })) {
    messages.push(message as Message<Buffer, Buffer>)
    if (messages.length === count) break
  }
  return messages
}
