/** The router's decisions, with virtual time and scripted responses from other nodes. The router under test runs on node 1. */
import { expect, it } from 'vitest'
import { type Access, FULL_ACCESS } from '../../../broker/access/access.ts'
import { decodeCaller } from '../../../broker/access/forwarded-caller.ts'
import { METHODS } from '../../../broker/api/methods.ts'
import type { Hop, RemoteNode } from '../../../broker/records/remote-node.ts'
import { type Caller, type RetriedCall, Router, type Target, THIS_NODE } from '../../../broker/records/router.ts'
import type { MetadataListener, MetadataView } from '../../../controller/feed/metadata-view.ts'
import { type ErrorCode, type Outcome, TidemarkError } from '../../../protocol/errors.ts'
import { nodeRandom } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const TARGET = { topic: 'orders', partition: 0 }

type Step = string | TidemarkError | ((hop: Hop) => Promise<string>)

function setUp(leader = 2) {
  const time = new VirtualTime()
  const partition = { leader }
  const nodes = new Map([1, 2, 3].map((nodeId) => [nodeId, { fenced: false }]))
  const image = { version: 7, nodes, topics: new Map([['orders', { partitions: [partition] }]]) }
  let changed: MetadataListener = () => {}
  const view = { image, subscribe: (listener: MetadataListener) => (changed = listener) } as unknown as MetadataView
  const hops: Hop[] = []
  const connect = (hop: Hop): RemoteNode => {
    hops.push(hop)
    return { call: async (...call: unknown[]) => call } as unknown as RemoteNode
  }
  const router = new Router({
    nodeId: 1,
    sessionTimeoutMs: 6000,
    runtime: { clock: time, timers: time, random: nodeRandom },
    view,
    catchUp: { ensurePartitions: async () => {} },
    connect,
    methods: METHODS,
    runLocally: async (name, caller) => ({ name, caller }),
  })
  const call = async (
    kind: RetriedCall<string>['kind'],
    steps: Step[],
    caller: Caller = THIS_NODE,
    target: Target = TARGET,
  ): Promise<unknown> => {
    const remote = async (): Promise<string> => {
      const step = (steps.length > 1 ? steps.shift() : steps[0]) as Step
      if (step instanceof Error) throw step
      return typeof step === 'string' ? step : step(hops.at(-1) as Hop)
    }
    const permissions = [['read', 'topic', 'orders']] as const
    const result = router
      .toLeader(caller, target, { kind, permissions, timeoutMs: 1000, retryMs: router.failoverMs, local: () => 'local', remote })
      .catch(({ code, outcome }: TidemarkError) => ({ code, outcome }))
    await time.advance(60_000)
    return result
  }
  const failOver = (fenced = true): void => {
    nodes.set(partition.leader, { fenced })
    partition.leader = 3
    changed(view.image, {} as never)
  }
  return { time, router, partition, hops, call, failOver }
}

function error(code: ErrorCode, outcome?: Outcome): TidemarkError {
  return new TidemarkError(code, undefined, { outcome })
}

function revocable(): { access: Access; revoke: () => void } {
  let isRevoked = false
  const check = (): void => {
    if (isRevoked) throw error('TOPIC_AUTHORIZATION_FAILED')
  }
  const identity = { host: '10.0.0.7', login: { user: 'ann', credential: undefined, expiresMs: 99 } }
  return { access: { ...FULL_ACCESS, identity, check }, revoke: () => void (isRevoked = true) }
}

it('runs a call here if this node leads, and otherwise forwards it with the identity of the caller', async () => {
  expect(await setUp(1).call('read', [])).toBe('local')
  const { call, hops } = setUp()
  expect(await call('read', ['remote'], { access: revocable().access, clientId: 'billing' })).toBe('remote')
  await call('read', ['remote'])
  expect(hops.map(({ nodeId, caller }) => [nodeId, decodeCaller(caller)])).toEqual([
    [2, { user: 'ann', host: '10.0.0.7', clientId: 'billing', expiresMs: 99, version: 7 }],
    [2, { isNode: true }],
  ])
})

it('waits for an election, but never forwards a call twice', async () => {
  const { call, time, partition, hops } = setUp(-1)
  time.after(7000, () => (partition.leader = 3))
  expect(await call('write', ['written'])).toBe('written')
  expect(await call('write', ['written'], { ...THIS_NODE, isForwarded: true })).toEqual({ code: 'NOT_LEADER', outcome: 'failed' })
  expect(hops.map(({ nodeId }) => nodeId)).toEqual([3])
  expect(await setUp(-1).call('write', [])).toEqual({ code: 'LEADER_NOT_AVAILABLE', outcome: 'failed' })
})

it.each<[RetriedCall<string>['kind'], Step[], unknown]>([
  ['write', [error('UNAVAILABLE', 'failed'), error('BUSY'), 'done'], 'done'],
  ['write', [error('UNAVAILABLE'), 'written twice'], { code: 'UNAVAILABLE', outcome: 'indeterminate' }],
  ['write', [error('INTERNAL')], { code: 'INTERNAL', outcome: 'indeterminate' }],
  ['write', [error('INVALID_RECORD')], { code: 'INVALID_RECORD', outcome: 'failed' }],
  ['write', [error('UNKNOWN_TOPIC'), error('UNKNOWN_PARTITION'), 'the leader has caught up'], 'the leader has caught up'],
  ['idempotent', [error('REQUEST_TIMED_OUT'), 'done'], 'done'],
  ['idempotent', [error('REQUEST_TIMED_OUT'), error('NOT_LEADER', 'failed')], { code: 'NOT_LEADER', outcome: 'indeterminate' }],
  ['read', [error('UNAVAILABLE')], { code: 'UNAVAILABLE', outcome: undefined }],
])('repeats a %s only where that is safe, and keeps an indeterminate outcome: %#', async (kind, steps, expected) => {
  expect(await setUp().call(kind, steps)).toEqual(expected)
})

it('names a topic or partition that does not exist', async () => {
  const { call } = setUp()
  expect(await call('write', [], THIS_NODE, { topic: 'other', partition: 0 })).toEqual({ code: 'UNKNOWN_TOPIC', outcome: 'failed' })
  const recreated = { ...TARGET, topicId: 'of the deleted topic' }
  expect(await call('idempotent', ['written'], THIS_NODE, recreated)).toEqual({ code: 'UNKNOWN_TOPIC', outcome: 'failed' })
  expect(await call('read', [], THIS_NODE, { topic: 'orders', partition: 1 })).toMatchObject({ code: 'UNKNOWN_PARTITION' })
})

it('authorizes every attempt, and withholds what a read returns after a revocation, but not the result of a write', async () => {
  const outcomes = []
  for (const [kind, result] of [
    ['read', 'secret'],
    ['write', 'written'],
    ['write', error('BUSY')],
  ] as const) {
    const { access, revoke } = revocable()
    const step = async (): Promise<string> => {
      revoke()
      if (typeof result !== 'string') throw result
      return result
    }
    outcomes.push(await setUp().call(kind, [step, 'retried'], { access }))
  }
  const code = 'TOPIC_AUTHORIZATION_FAILED'
  expect(outcomes).toEqual([{ code, outcome: undefined }, 'written', { code, outcome: 'failed' }])
})

it('stops waiting for a node once it is fenced', async () => {
  const hang = ({ signal }: Hop): Promise<string> =>
    new Promise((_, reject) => signal.addEventListener('abort', () => reject(error('CANCELLED'))))
  const outcomes = []
  for (const kind of ['read', 'write'] as const) {
    const { call, time, failOver } = setUp()
    time.after(6000, failOver)
    outcomes.push(await call(kind, [hang, 'from the new leader']))
  }
  expect(outcomes).toEqual(['from the new leader', { code: 'UNAVAILABLE', outcome: 'indeterminate' }])
})

it.each([
  [100, 'from the former leader'],
  [500, 'from the new leader'],
])('waits only briefly for a former leader that is not fenced, and that responds after %s ms', async (delayMs, expected) => {
  const { call, time, failOver } = setUp()
  const slow = ({ signal }: Hop): Promise<string> =>
    new Promise((resolve, reject) => {
      time.after(1000 + delayMs, () => resolve('from the former leader'))
      signal.addEventListener('abort', () => reject(error('CANCELLED')))
    })
  time.after(1000, () => failOver(false))
  expect(await call('idempotent', [slow, 'from the new leader'])).toBe(expected)
})

it('does not retry on a node that is stopping', async () => {
  const { call, router } = setUp()
  router.stopRetrying()
  expect(await call('read', [error('UNAVAILABLE'), 'retried'])).toMatchObject({ code: 'UNAVAILABLE' })
})

it.each([1, 2])('removes the leader hint from an error of node %s', async (leader) => {
  const fail = (): Promise<never> =>
    Promise.reject(new TidemarkError('NOT_LEADER', undefined, { leader: { nodeId: 3, leaderEpoch: 9, host: 'n3', port: 9092 } }))
  const call = setUp(leader).router.toLeader(THIS_NODE, TARGET, { kind: 'idempotent', timeoutMs: 1000, local: fail, remote: fail })
  await expect(call).rejects.toMatchObject({ code: 'NOT_LEADER', leader: undefined })
})

it('calls a method from its row: here without the signal of a change, and elsewhere by its name', async () => {
  const caller = { ...THIS_NODE, clientId: 'shop', signal: new AbortController().signal }
  const { router } = setUp(1)
  const call = (kind: 'read' | 'write') => router.callLeader(caller, TARGET, 'Backlogs/DescribeBacklog', { topic: 'orders' }, { kind })
  expect(await call('read')).toEqual({ name: 'Backlogs/DescribeBacklog', caller })
  expect(await call('write')).toEqual({ name: 'Backlogs/DescribeBacklog', caller: { ...caller, signal: undefined } })
  const forwarded = await setUp(2).router.callLeader(caller, TARGET, 'Backlogs/DescribeBacklog', { topic: 'orders' })
  expect(forwarded).toEqual(['Backlogs/DescribeBacklog', { topic: 'orders' }])
})
