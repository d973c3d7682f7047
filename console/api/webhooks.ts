/** Webhooks, with their state and the backlog of their queues. */
import type { PushDescription } from '../../protocol/gen/tidemark/v1/push.ts'
import { numberOf } from '../parts/format.ts'
import { call, type Json } from './call.ts'
import { clusterNow } from './clock.ts'
import { reportGap } from './gaps.ts'
import { type QueuePartition, queueKey, queuePartitionsOf, sumOf as sumOfQueue } from './queues.ts'

/** A count is undefined if it is unknown. */
export interface Backlog {
  /** The records that are neither delivered nor dead-lettered. */
  readonly backlog: number | undefined
  /** The part of `backlog` that waits for a retry. */
  readonly retrying: number | undefined
}

export type Webhook = Json<PushDescription> & Backlog

/** Loads the webhook `name`, or all webhooks. */
export async function loadWebhooks(signal: AbortSignal, name = ''): Promise<readonly Webhook[]> {
  const { subscriptions } = await call('Push', 'listSubscriptions', { name }, { signal })
  if (subscriptions.length === 0) return []
  const partitions = await queuePartitionsOf({ group: name }, signal).catch((error: Error) => {
    reportGap(signal, `The backlog of webhooks is unknown: ${error.message}.`)
    return []
  })
  const queues = Map.groupBy(partitions, queueKey)
  return subscriptions.map((one) => {
    const { topic = '', name: group = '' } = one.subscription ?? {}
    return { ...one, ...backlogOf(queues.get(queueKey({ topic, group }))) }
  })
}

/** The backlogs of the queues that a new webhook could take over, by `queueKey`. */
export async function loadOtherBacklogs(signal: AbortSignal): Promise<ReadonlyMap<string, Backlog>> {
  const partitions = await queuePartitionsOf({}, signal)
  const { subscriptions } = await call('Push', 'listSubscriptions', {}, { signal })
  const taken = new Set(subscriptions.map(({ subscription }) => subscription?.name))
  const others = partitions.filter(({ group }) => !taken.has(group))
  return new Map(Array.from(Map.groupBy(others, queueKey), ([key, queue]) => [key, backlogOf(queue)]))
}

function backlogOf(partitions: readonly QueuePartition[] | undefined): Backlog {
  if (partitions === undefined) return { backlog: undefined, retrying: undefined }
  const { ready, delayed, leased } = sumOfQueue(partitions)
  return { backlog: partitions.some(({ error }) => error) ? undefined : ready + delayed + leased, retrying: delayed }
}

export function sumOf({ nodes }: Webhook, read: (node: Webhook['nodes'][number]) => number | string): number {
  return nodes.reduce((sum, node) => sum + numberOf(read(node)), 0)
}

/** Returns the latest HTTP requests that the nodes have sent for a webhook, the newest first. */
export function attemptsOf({ nodes }: Webhook): Webhook['nodes'][number]['attempts'] {
  return nodes.flatMap(({ attempts }) => attempts).sort((a, b) => numberOf(b.timeMs) - numberOf(a.timeMs))
}

/** The time until every node sends again, or 0. */
export function suspendedMsOf({ nodes }: Webhook): number {
  return Math.max(0, ...nodes.map(({ heldUntilMs }) => numberOf(heldUntilMs) - clusterNow()))
}

export function stateOf(webhook: Webhook): 'paused' | 'blocked' | 'suspended' | 'failing' | 'retrying' | 'unknown' | 'active' {
  if (webhook.paused) return 'paused'
  if ([webhook, ...webhook.nodes].some(({ trouble }) => trouble !== '')) return 'blocked'
  if (suspendedMsOf(webhook) > 0) return 'suspended'
  if (attemptsOf(webhook)[0]?.problem) return 'failing'
  if (webhook.retrying) return 'retrying'
  return webhook.backlog === undefined ? 'unknown' : 'active'
}
