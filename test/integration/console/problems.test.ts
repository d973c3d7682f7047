/**
 * The rules by which the overview detects problems. These tests start no node, but are in this folder because the console's types need
 * TypeScript's DOM library.
 */
import { describe, expect, it } from 'vitest'
import { withTimeout } from '../../../console/api/failures.ts'
import { type ClusterState, problemsOf, STALLED_MS } from '../../../console/api/problems.ts'
import { type Queue, sumOf } from '../../../console/api/queues.ts'
import { isDeadLetterTopic, RECENT_MS, sourceFinder } from '../../../console/api/recent-dead-letters.ts'
import { deadLetterTopic } from '../../../protocol/jobs/dead-letters.ts'
import { GroupDescription, GroupPartition } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { PushAttempt, PushDescription, PushProgress, PushSubscription } from '../../../protocol/gen/tidemark/v1/push.ts'
import { QueueDescription } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { RouteDescription, RoutePartition } from '../../../protocol/gen/tidemark/v1/routes.ts'
import { Schedule } from '../../../protocol/gen/tidemark/v1/schedules.ts'

const NOW = Date.parse('2030-01-01T00:00:00Z')
const NONE = new Uint8Array()

function lines(state: Partial<ClusterState>): string[] {
  const empty = { nodes: [], health: [], groups: [], queues: [], webhooks: [], routes: [], schedules: [], deadLetters: new Map() }
  return problemsOf({ nowMs: NOW, partitionTrouble: undefined, ...empty, ...state }).flatMap(({ findings }) =>
    findings.map(({ state, subject, text }) => `${state} ${subject?.name}: ${text}`),
  )
}

function queue(...partitions: readonly Partial<QueueDescription>[]): Queue {
  return sumOf(partitions.map((fields) => ({ ...QueueDescription.decode(NONE), topic: 'orders', group: 'mail', ...fields })))
}

function webhook(progress: Partial<PushProgress>, fields: Partial<PushDescription> = {}): PushDescription {
  const subscription = { ...PushSubscription.decode(NONE), topic: 'orders', name: 'mail' }
  return { ...PushDescription.decode(NONE), subscription, nodes: [{ ...PushProgress.decode(NONE), ...progress }], ...fields }
}

function attempt(problem: string, agoMs: number): PushAttempt {
  return { ...PushAttempt.decode(NONE), problem, timeMs: NOW - agoMs }
}

function group(paused: boolean, ...partitions: readonly Partial<GroupPartition>[]): ClusterState['groups'][number] {
  const all = partitions.map((fields) => ({ ...GroupPartition.decode(NONE), topic: 'orders', ...fields, topicId: '' }))
  return { ...GroupDescription.decode(NONE), group: 'billing', paused, members: [], partitions: all }
}

const OLD_BACKLOG = { ready: 3, oldestAgeMs: 2 * STALLED_MS }

describe('queues', () => {
  it('reports a backlog as stalled only after five minutes without a finished job', () => {
    expect(lines({ queues: [queue({ ...OLD_BACKLOG, lastCompletedMs: NOW - STALLED_MS })] })).toEqual([
      'stalled Queue orders (mail): no job has finished for 5 min; 3 ready, 0 delayed, 0 in flight',
    ])
    const healthy = [
      queue(OLD_BACKLOG, { lastCompletedMs: NOW - STALLED_MS + 1 }),
      queue({ ready: 3, oldestAgeMs: STALLED_MS - 1 }),
      queue({ leased: 1, oldestAgeMs: 2 * STALLED_MS }),
      queue({ ...OLD_BACKLOG, topic: 'orders.mail.dead' }),
      queue({ ...OLD_BACKLOG, blocked: 3 }),
      queue({ paused: true }),
    ]
    expect(lines({ queues: healthy })).toEqual([])
  })

  it('lists paused queues after stalled ones', () => {
    const found = lines({ queues: [queue({ ...OLD_BACKLOG, ready: 9, group: 'held', paused: true }), queue(OLD_BACKLOG)] })
    expect(found).toEqual([expect.stringMatching(/^stalled/), 'paused Queue orders (held): 9 ready, 0 delayed, 0 in flight'])
  })

  it('shows a warning once, although partitions and nodes repeat it', () => {
    const warnings = [{ code: 'QUEUE_RETENTION_RISK', message: 'jobs will expire' }]
    const health = [1, 2].map((nodeId) => ({ nodeId, status: 'healthy' as const, warnings }))
    expect(lines({ health, queues: [queue({ warnings }, { warnings })] })).toEqual([
      'warning Queue orders (mail): jobs will expire (and 1 more partition)',
    ])
    expect(lines({ health })).toEqual(['warning Node 1: jobs will expire'])
  })
})

it('reports blocked routes, and paused routes that have a backlog', () => {
  const route = (name: string, lag: number, fields: Partial<RouteDescription>): RouteDescription => {
    return { ...RouteDescription.decode(NONE), name, partitions: [{ ...RoutePartition.decode(NONE), lag }], ...fields }
  }
  const routes = [
    route('a', 5, {}),
    route('b', 0, { paused: true }),
    route('c', 3, { paused: true }),
    route('d', 0, { error: 'no target' }),
  ]
  expect(lines({ routes })).toEqual(['blocked Route d: no target', 'paused Route c: 3 unread records'])
})

describe('webhooks', () => {
  const failed = (agoMs: number) => webhook({ attempts: [attempt('HTTP 500', agoMs)] })

  it('reports a failing webhook once, not also as a stalled queue', () => {
    expect(lines({ webhooks: [failed(2 * RECENT_MS)], queues: [queue({ ...OLD_BACKLOG, delayed: 1 })] })).toEqual([
      'failing Webhook mail: the last request failed (HTTP 500)',
    ])
  })

  it('stops reporting a failure after an hour if nothing is left to retry', () => {
    expect(lines({ webhooks: [failed(RECENT_MS - 1)] })).toHaveLength(1)
    expect(lines({ webhooks: [failed(RECENT_MS)] })).toEqual([])
  })

  it('distinguishes blocked, suspended, retrying, stalled and paused webhooks', () => {
    const recovered = webhook({ attempts: [attempt('', 0), attempt('HTTP 500', 1)] })
    expect(lines({ webhooks: [recovered] })).toEqual([])
    expect([
      ...lines({ webhooks: [webhook({ trouble: 'the owner was deleted' })] }),
      ...lines({ webhooks: [webhook({ heldUntilMs: NOW + 60_000 })] }),
      ...lines({ webhooks: [recovered], queues: [queue({ delayed: 30 })] }),
      ...lines({ webhooks: [recovered], queues: [queue(OLD_BACKLOG)] }),
      ...lines({ webhooks: [{ ...failed(0), paused: true }], queues: [queue({ ...OLD_BACKLOG, paused: true })] }),
    ]).toEqual([
      'blocked Webhook mail: the owner was deleted',
      'failing Webhook mail: delivery is suspended for 1 min after repeated failures',
      'retrying Webhook mail: 30 records waiting for a retry',
      'stalled Webhook mail: no job has finished for 10 min; 3 ready, 0 delayed, 0 in flight',
      'paused Webhook mail: 3 ready, 0 delayed, 0 in flight',
    ])
  })
})

it('reports the stalled partitions of a consumer group, unless the group is paused', () => {
  const partitions = [
    { lagRecords: 7, noProgressMs: STALLED_MS },
    { lagRecords: 100, noProgressMs: STALLED_MS - 1 },
  ]
  expect(lines({ groups: [group(true, ...partitions), group(false, ...partitions), group(true, { lagRecords: 0 })] })).toEqual([
    'stalled Group billing: no progress for 5 min; 7 unread records in 1 partition, no members',
    'paused Group billing: 107 unread records in 2 partitions',
  ])
})

it('reports a blocked schedule, and an unhealthy node whose reasons are hidden', () => {
  const schedules = [{ ...Schedule.decode(NONE), record: undefined, name: 'nightly', blocked: 'its owner was deleted' }]
  expect(lines({ schedules, health: [{ nodeId: 2, status: 'unhealthy' }] })).toEqual([
    'unhealthy Node 2: the details require the describe permission on the cluster',
    'blocked Schedule nightly: its owner was deleted',
  ])
})

it("omits the nodes' warnings about webhooks and schedules once those have loaded", () => {
  const warnings = ['WEBHOOK_BLOCKED', 'WEBHOOK_FAILING', 'SCHEDULE_BLOCKED'].map((code) => ({ code, message: code }))
  const health = [{ nodeId: 1, status: 'healthy' as const, warnings }]
  const schedules = [{ ...Schedule.decode(NONE), record: undefined, name: 'nightly', blocked: 'no topic' }]
  expect(lines({ health })).toHaveLength(3)
  expect(lines({ health, schedules, webhooks: [webhook({ trouble: 'no topic' })] })).toEqual([
    'blocked Webhook mail: no topic',
    'blocked Schedule nightly: no topic',
  ])
})

describe('dead letters', () => {
  it('reports each source once, with a count where its dead-letter topic is visible', () => {
    const queues = [
      queue({ lastDeadLetterMs: NOW }),
      queue({ group: 'hidden', lastDeadLetterMs: NOW - 120_000 }),
      queue({ group: 'old', lastDeadLetterMs: NOW - RECENT_MS }),
    ]
    const deadLetters = new Map(['mail', 'billing', 'gone'].map((name, at) => [deadLetterTopic('orders', name), at + 1]))
    expect(lines({ queues, groups: [group(false, {})], deadLetters })).toEqual([
      'dead letters Topic orders.gone.dead: 3 in the last hour',
      'dead letters Group billing (orders): 2 in the last hour',
      'dead letters Queue orders (mail): 1 in the last hour',
      'dead letters Queue orders (hidden): the last one 2 min ago',
    ])
  })

  it('finds the source of every form of name that the server generates', () => {
    const sources = [
      { topic: 'orders', group: 'mail' },
      { topic: 'orders.eu', group: 'mail.v2' },
      { topic: 'orders', group: 'büro 1' },
      { topic: 'a'.repeat(240), group: 'g' },
      { topic: 'b'.repeat(249), group: 'g' },
    ]
    const names = sources.map(({ topic, group }) => deadLetterTopic(topic, group))
    expect(names.filter(isDeadLetterTopic)).toEqual(names)
    expect(names.map(sourceFinder(sources))).toEqual(sources)
    expect(isDeadLetterTopic('pixels.dead')).toBe(false)
  })
})

it('times out a check even if its request ignores the signal', async () => {
  const pending = withTimeout(1, new AbortController().signal, () => new Promise(() => {}))
  await expect(pending).rejects.toMatchObject({ code: 'REQUEST_TIMED_OUT' })
})
