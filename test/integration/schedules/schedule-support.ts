/** Helpers that send delayed records through the gRPC API and read the delivered records. */
import { expect } from 'vitest'
import type { Message, Tidemark } from '../../../client/index.ts'
import { type DelayRecordsResponse, DelayRecordsRequest, SchedulesService } from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { type DeepPartial, fromPartial } from '../../support/partial-messages.ts'
import type { TestNode } from '../cluster-support.ts'
import { callGrpc, targetOf } from '../grpc-support.ts'
import type { Deployment } from '../topologies.ts'

type Request = DeepPartial<DelayRecordsRequest>

export function delayRecords(cluster: Deployment, request: Request): Promise<DelayRecordsResponse> {
  return callGrpc(targetOf(cluster), SchedulesService.delayRecords, fromPartial(DelayRecordsRequest, request))
}

/** Waits for the first `count` records of a topic. */
export async function arrivals(tm: Tidemark, topic: string, count: number): Promise<Message<Buffer, Buffer>[]> {
  const messages: Message<Buffer, Buffer>[] = []
  for await (const message of tm.consumer(topic, { start: 'earliest' })) {
    messages.push(message as Message<Buffer, Buffer>)
    if (messages.length === count) break
  }
  return messages
}

/** Calls a gRPC method as JSON over HTTP, with a single attempt. */
export async function post(cluster: Deployment, node: TestNode, call: string, request: object): Promise<{ status: number; body: unknown }> {
  const init = { method: 'POST', headers: { ...cluster.user?.headers, 'content-type': 'application/json' }, body: JSON.stringify(request) }
  const response = await fetch(cluster.url(`/tidemark.v1.${call}`, node), init)
  return { status: response.status, body: await response.json() }
}

export function textsOf(records: readonly { readonly raw: Buffer | null }[]): string[] {
  return records.map(({ raw }) => String(raw))
}

/** Waits until all delayed records of a topic are delivered, and returns the topic's values in log order. */
export async function deliveredValues(tm: Tidemark, topic: string): Promise<string[]> {
  await expect.poll(() => tm.admin.delayed.count(topic), { interval: 20 }).toEqual({ topic, waiting: 0, due: 0 })
  return textsOf(await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' })))
}
