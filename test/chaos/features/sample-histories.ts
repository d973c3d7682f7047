/** Histories of the workloads that `--all-features` adds: valid ones, and ones with one injected anomaly each. */
import type { AnomalyKind } from '../anomalies.ts'
import type { Happened, Seen } from '../history.ts'
import { Writing } from '../writing.ts'
import { historyNameOf, type RouteCopy, type RouteInput, type Workload } from './history.ts'

/** Returns a function that builds the history of one workload. */
function historyOf(workload: Workload, ...parts: readonly (Happened | readonly Happened[])[]): () => Writing {
  return () => parts.flat().reduce((history, entry) => history.say(historyNameOf(workload, 'client.1'), entry), new Writing())
}

const final = (...values: readonly string[]): Happened => ({
  op: 'final',
  partition: 0,
  records: values.map((value, at): Seen => [at, value]),
})

const TIERED = ['a', 'b', 'c'].flatMap((value, id): Happened[] => [
  { op: 'send', type: 'invoke', id, value },
  { op: 'send', type: 'ok', id, at: [0, id] },
])
const archiveRead = (start: number, ...records: readonly Seen[]): Happened[] => [
  { op: 'take', at: [0, start], epoch: 1 },
  { op: 'poll', partition: 0, epoch: 1, records },
]
const archive = (...parts: readonly (Happened | Happened[])[]): (() => Writing) =>
  historyOf('archive', TIERED, ...parts, final('a', 'b', 'c'))
/** The store rejects a node's signature, some time after the cluster has recovered from a fault. */
const skewAfter = (kind: string, afterMs: number) => (): Writing =>
  archive()()
    .say('nemesis.1', { op: 'fault', kind, target: 'node-1' })
    .say('nemesis.1', { op: 'whole' })
    .wait(afterMs)
    .say(historyNameOf('archive', 'client.1'), { op: 'error', error: 'INVALID_CONFIG', why: 'RequestTimeTooSkewed' })
const restored = (digest: string): Happened => ({ op: 'restored', subject: 'topic t', records: 3, original: 'x', restored: digest })

const INPUTS: readonly RouteInput[] = [
  ['t/0/0', 'a', true],
  ['t/0/2', 'b', false],
  ['t/0/3', 'c', true],
]
const [A, C]: readonly [RouteCopy, RouteCopy] = [
  ['t/0/0', 'a', 0],
  ['t/0/3', 'c', 0],
]
const route = (...copies: readonly RouteCopy[]): (() => Writing) =>
  historyOf('routes', { op: 'routed', route: 'r', inputs: INPUTS, copies })

/** Two records with the same key, which are due at time 1000. */
const DELAYED = ['a', 'b'].flatMap((value, id): Happened[] => [
  { op: 'send', type: 'invoke', id, value, request: 1, dueMs: 1000 },
  { op: 'send', type: 'ok', id },
])
const delays = (...parts: readonly (Happened | Happened[])[]): (() => Writing) => historyOf('delays', DELAYED, ...parts)
const arrival = (value: string, wallMs: number): Happened => ({ op: 'poll', partition: 0, records: [[0, value]], wallMs })
/** Without `isCancelled`, the outcome is unknown. */
const cancel = (target: string, isCancelled?: boolean): Happened[] => [
  { op: 'cancel', type: 'invoke', target },
  ...(isCancelled === undefined ? [] : [{ op: 'cancel', type: 'ok', target, isCancelled } as const]),
]

const handled = (result: string, offset = 0): Happened => ({ op: 'handled', at: [0, offset], state: 'completed', result })
const outcome = (state: string, result = ''): Happened => ({ op: 'outcome', at: [0, 0], state, result })
/** A job that two workers have completed, one of them after it had lost its lease. */
const job = (...parts: readonly (Happened | Happened[])[]): (() => Writing) =>
  historyOf('results', { op: 'submitted', at: [0, 0] }, handled('x'), handled('y'), ...parts)

const run = (...parts: readonly (readonly ['replayed' | 'completed' | 'announced', string])[]): (() => Writing) =>
  historyOf('workflows', ...[['started', ''] as const, ...parts].map(([type, result]): Happened => ({ op: 'run', type, run: 'r', result })))

/** A key with two committed entries. */
const ledger = (published: readonly number[], inputs = [1, 2], counts = [1, 2, 3]): (() => Writing) =>
  historyOf('ledger', { op: 'ledger', key: 'k', entries: 2, published, counted: inputs.map((one, at) => [one, counts[at] as number]) })

const write = (value: string | null, read = value): Happened[] => [
  { op: 'table-write', type: 'invoke', key: 'k', value },
  { op: 'table-write', type: 'ok', key: 'k', read },
]
const contents = (source: 'table' | 'events' | 'log', value?: string): Happened => ({
  op: 'table',
  source,
  contents: value === undefined ? {} : { k: value },
})

const consumed = (action: 'ack' | 'requeue' | 'reject', isRedelivered = false): Happened => ({
  op: 'consumed',
  value: 'c:2',
  action,
  isRedelivered,
})
/** Two confirmed messages, of which the first was acknowledged. */
const amqp = (deliveries: readonly Happened[], messages = ['c:1', 'c:2'], deadLetters: readonly string[] = []): (() => Writing) =>
  historyOf(
    'amqp',
    ['c:1', 'c:2'].map((value): Happened => ({ op: 'confirmed', value })),
    { op: 'consumed', value: 'c:1', action: 'ack', isRedelivered: false },
    deliveries,
    { op: 'enqueued', messages, deadLetters },
  )

export const VALID_FEATURES: Readonly<Record<string, () => Writing>> = {
  'an intact archive': archive(archiveRead(1, [1, 'b'], [2, 'c']), { op: 'verified', bytes: 1, problems: [] }, restored('x')),
  'a rejected signature right after a clock fault': skewAfter('clock', 1000),
  'an outage of the store': archive({ op: 'error', error: 'ARCHIVE_UNAVAILABLE', why: '' }),
  'the copies of a route': route(A, C),
  'copies in any order across target partitions': route(['t/0/3', 'c', 1], A),
  'a delayed record that arrives when it is due': delays(arrival('a', 1000), final('a', 'b')),
  'a cancelled delayed record': delays(cancel('a', true), cancel('b', false), final('b')),
  'cancellations with unknown outcomes': delays(cancel('a'), cancel('b'), final('b')),
  'a late run that replaces the missed ones': historyOf('schedule', arrival('2000', 9000), final('2000', '10000')),
  'the result of either worker': job(cancel('0@0', false), outcome('completed', 'y'), outcome('completed', 'y')),
  'a cancelled job': job(cancel('0@0'), outcome('cancelled')),
  'a run that is replayed': run(['replayed', 'x'], ['replayed', 'x'], ['completed', 'x'], ['announced', 'x']),
  'entries that are published and counted': ledger([1, 2]),
  'a table that has converged': historyOf('table', write('a'), write(null), write('b'), contents('log', 'b'), contents('table', 'b')),
  'a table write that takes effect late': historyOf('table', write('a').slice(0, 1), write('b'), contents('log', 'a')),
  'an AMQP message that is dead-lettered twice': amqp([consumed('reject'), consumed('reject', true)], undefined, ['c:2', 'c:2']),
  'an unconfirmed AMQP message that is stored late': amqp([consumed('ack')], ['c:1', 'c:2', 'c:0']),
  'a denied request': historyOf('acl', { op: 'forbidden', isDenied: true }),
}

export const ANOMALOUS_FEATURES = {
  'inconsistent-offsets': [archive(archiveRead(0, [0, 'a']), archiveRead(0, [0, 'b']))],
  'poll-skip': [archive(archiveRead(0, [1, 'b']))],
  unseen: [historyOf('archive', TIERED, final('a', 'b'))],
  'corrupt-archive': [archive({ op: 'verified', bytes: 1, problems: ['an object is missing'] })],
  'wrong-restore': [archive(restored('y'))],
  'lost-copy': [route(A)],
  'wrong-copy': [route(A, ['t/0/2', 'b', 0], C), route(A, ['t/0/3', 'changed', 0])],
  'reordered-copy': [route(C, A)],
  'wrong-state': [ledger([1, 2], [1, 2], [1, 1])],
  duplicate: [
    ledger([1, 2, 2]),
    ledger([1, 2], [1, 1, 2]),
    run(['completed', 'x'], ['announced', 'x'], ['announced', 'x']),
    amqp([consumed('ack')], ['c:1', 'c:2', 'c:2']),
    route(A, C, C),
    delays(final('a', 'b', 'b')),
    historyOf('schedule', final('2000', '2000')),
  ],
  'aborted-read': [ledger([1, 0, 2]), route(A, ['t/0/1', 'aborted', 0], C), delays(cancel('a', true), final('a', 'b'))],
  'lost-write': [
    ledger([2]),
    ledger([1, 2], [1]),
    run(['completed', 'x']),
    amqp([consumed('ack')], ['c:1']),
    delays(final('a')),
    delays(cancel('b', false), final('a')),
    historyOf('schedule', arrival('4000', 4000), final('2000')),
  ],
  'int-nonmonotonic-send': [ledger([2, 1]), amqp([consumed('ack')], ['c:2', 'c:1']), delays(final('b', 'a'))],
  'early-delivery': [delays(arrival('a', 999), final('a', 'b')), historyOf('schedule', arrival('2000', 1999), final('2000'))],
  'wrong-run': [
    historyOf('schedule', arrival('2000', 2100), final('2000', '6000')),
    historyOf('schedule', final('4000', '2000')),
    historyOf('schedule', final('3000')),
  ],
  'changed-outcome': [
    run(['replayed', 'y'], ['completed', 'x'], ['announced', 'x']),
    job(outcome('completed', 'x'), outcome('completed', 'y')),
    job(outcome('completed', 'x'), outcome('running')),
  ],
  'wrong-outcome': [
    job(handled('z', 1), outcome('completed', 'z')),
    job(outcome('failed', 'x')),
    job(outcome('expired')),
    job(outcome('cancelled')),
    job(cancel('0@0', false), outcome('cancelled')),
    job(cancel('0@0', true), outcome('completed', 'x')),
  ],
  'lost-job': [run(['replayed', 'x']), job(), amqp([consumed('requeue')]), amqp([consumed('reject')])],
  'unmarked-redelivery': [amqp([consumed('requeue'), consumed('ack')])],
  'stale-table': [
    historyOf('table', write('a'), write('b', 'a')),
    historyOf('table', write('a'), contents('log', 'a'), contents('table')),
    historyOf('table', write('a'), write(null), contents('log'), contents('events', 'a')),
  ],
  'lost-update': [
    historyOf('table', write('a'), write('b'), contents('log', 'a')),
    historyOf('table', write('a'), write(null), contents('log', 'a')),
  ],
  'acl-bypass': [historyOf('acl', { op: 'forbidden', isDenied: false })],
  'wrong-error': [
    archive({ op: 'error', error: 'ARCHIVE_CORRUPT', why: '' }),
    historyOf('table', { op: 'die', error: 'INTERNAL' }),
    skewAfter('kill', 1000),
    skewAfter('clock', 20_000),
  ],
  'idle-workload': [() => new Writing().say('nemesis.1', { op: 'all-features' })],
} satisfies Partial<Record<AnomalyKind, readonly (() => Writing)[]>>
