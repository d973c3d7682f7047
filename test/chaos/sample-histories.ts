/** Test data for the history checker: histories with one injected anomaly each, and one valid history. */
import type { AnomalyKind } from './anomalies.ts'
import type { Seen } from './history.ts'
import { Writing } from './writing.ts'

/** Starts a history with two idempotent producers, a non-idempotent producer, a reader, and two members of a group. */
export function begun(): Writing {
  const writing = new Writing()
  for (const process of ['p.1', 'q.1']) writing.say(process, { op: 'start', role: 'producer', idempotent: true })
  writing.say('n.1', { op: 'start', role: 'producer', idempotent: false })
  writing.say('r.1', { op: 'start', role: 'reader' })
  for (const process of ['m.1', 'o.1']) writing.say(process, { op: 'start', role: 'member', group: 'g' })
  return writing
}

const A: Seen = [0, 'a']
const B: Seen = [1, 'b']

function late(writing: Writing): Writing {
  return writing.say('nemesis.1', { op: 'whole' }).wait(90_000)
}

function damaged(node: string, file = 'controller/log/000005.ldb'): Writing {
  return begun().say('nemesis.1', { op: 'fault', kind: 'damage', target: `${node}: ${file}, cut` })
}

function killedOneNode(writing = begun()): Writing {
  return writing.say('nemesis.1', { op: 'fault', kind: 'kill-one-node', target: 'a process of node-1' })
}

function full(): Writing {
  return begun().say('nemesis.1', { op: 'fault', kind: 'disk-full', target: 'node-3' })
}

/**
 * Starts a history in which records `a` and `b` are acknowledged, and one of two Kafka consumers receives them in generation 1 of group
 * `c`.
 */
function ofKafka(): Writing {
  const writing = twoSent()
  writing.say('c.1', { op: 'start', role: 'member', group: 'c', library: 'kafkajs' })
  writing.say('d.1', { op: 'start', role: 'member', group: 'c', library: 'platformatic' })
  return writing.joined('c.1', 1).took('c.1', 1, 0).polled('c.1', [A, B], 1)
}

/** Starts a history in which record `a` is acknowledged at offset 0, and two workers start. */
function ofWorkers(): Writing {
  const writing = begun().sent('p.1', 'a', [0, 0])
  for (const process of ['w.1', 'x.1']) writing.say(process, { op: 'start', role: 'worker' })
  return writing
}

/** Starts a history in which records `a` and `b` are acknowledged at offsets 0 and 1. */
function twoSent(): Writing {
  return begun().sent('p.1', 'a', [0, 0]).sent('p.1', 'b', [0, 1])
}

export const VALID_JOBS: Readonly<Record<string, () => Writing>> = {
  'an acknowledgement with an unknown outcome': () => ofWorkers().given('w.1', 0, 1).didNot('w.1', 'info').final(A),
  'redelivery after a failed acknowledgement': () =>
    ofWorkers().given('w.1', 0, 1).didNot('w.1', 'fail').given('x.1', 0, 2).did('x.1').final(A),
  'redelivery after a retry': () => ofWorkers().given('w.1', 0, 1, true).given('x.1', 0, 2).did('x.1').final(A),
}

/** A valid history with every kind of failure that faults may cause. */
export function clean(): Writing {
  const writing = twoSent()
  // A timed-out send that was written, a failed send, a send whose process was killed, and a duplicate from a non-idempotent producer.
  writing.notSent('q.1', 'c', 'info').notSent('q.1', 'd', 'fail', 'BUFFER_FULL')
  writing.begin('q.1', 'e')
  writing.notSent('n.1', 'g', 'info', 'NOT_ENOUGH_REPLICAS_AFTER_APPEND')
  writing.sent('n.1', 'f', [0, 4])
  writing.polled('r.1', [A, B]).polled('r.1', [[2, 'c']])
  // A member commits, processes more and is killed. The next member repeats the uncommitted records.
  writing.took('m.1', 1, 0).polled('m.1', [A], 1).committed('m.1', 1, 1).polled('m.1', [B], 1)
  writing.took('o.1', 2, 1)
  // The old owner was paused in the middle of a delivery, so it is allowed one delivery after the takeover.
  writing.polled('m.1', [[2, 'c']], 1)
  writing.polled('o.1', [B, [2, 'c'], [3, 'f'], [4, 'f']], 2).committed('o.1', 2, 5)
  // A late, rejected commit of an offset that another member also committed, and an indeterminate commit.
  writing.notCommitted('m.1', 1, 5, 'fail').notCommitted('o.1', 2, 5, 'info', 'COORDINATOR_NOT_AVAILABLE')
  writing.looked('end', 5).looked({ group: 'g' }, 5).looked('start', 0)
  keptByKafka(writing)
  endedClean(writing)
  writing.say('nemesis.1', { op: 'period' }).wait(90_000)
  writing.say('nemesis.1', { op: 'heal' }).wait(1000).sent('p.1', 'z', [0, 5])
  // A lagging reader catches up in time.
  writing.say('nemesis.1', { op: 'whole' }).wait(40_000)
  writing.polled('o.1', [[5, 'z']], 2)
  writing.say('nemesis.1', { op: 'drained' })
  writing
    .polled('r.1', [
      [3, 'f'],
      [4, 'f'],
      [5, 'z'],
    ])
    .say('r.1', { op: 'stop' })
  keptClean(writing)
  return writing.final(A, B, [2, 'c'], [3, 'f'], [4, 'f'], [5, 'z'])
}

/** Adds behavior that the checker must allow for Kafka consumers, although it is an anomaly for tidemark's consumers. */
function keptByKafka(writing: Writing): void {
  writing.say('c.1', { op: 'start', role: 'member', group: 'c', library: 'platformatic' })
  writing.say('d.1', { op: 'start', role: 'member', group: 'c', library: 'kafkajs' })
  // The consumer receives the same records from two leaders.
  writing.joined('c.1', 1).took('c.1', 1, 0).polled('c.1', [A, B], 1).polled('c.1', [A, B], 1).committed('c.1', 1, 2)
  // One consumer keeps processing in an old generation, and its commit is rejected.
  writing
    .joined('d.1', 2)
    .took('d.1', 2, 2)
    .polled('c.1', [[2, 'c']], 1)
    .polled('c.1', [[3, 'f']], 1)
  writing.notCommitted('c.1', 1, 4, 'fail', 'ILLEGAL_GENERATION')
  // Consumer `d` commits a lower offset. Later, one of its commits with an unknown outcome takes effect after a newer commit.
  writing.committed('d.1', 2, 1).looked({ group: 'c' }, 1).notCommitted('d.1', 2, 3, 'info', 'UNAVAILABLE')
  writing.committed('d.1', 2, 5).looked({ group: 'c' }, 3).say('d.1', { op: 'break', error: 'UNAVAILABLE' })
  writing.polled(
    'd.1',
    [
      [2, 'c'],
      [3, 'f'],
      [4, 'f'],
      [5, 'z'],
    ],
    2,
  )
}

/** Valid process exits: on request, or because of a disk fault. */
function endedClean(writing: Writing): void {
  writing.ended('node-1', null, 'SIGKILL', 'SIGKILL').ended('node-2', 0, null, 'SIGTERM').ended('p', 0, null, 'SIGTERM')
  writing
    .say('nemesis.1', { op: 'fault', kind: 'damage', target: 'node-1: controller/log.end, cut' })
    .ended('node-1', 1, null, undefined, NO_START)
  writing.say('nemesis.1', { op: 'fault', kind: 'disk-full', target: 'node-3' }).ended('node-3', 1, null, undefined, DISK_FULL_OUTPUT)
  writing.ended('node-3', 1, null, 'SIGTERM', DISK_FULL_OUTPUT)
  writing.notCommitted('o.1', 2, 5, 'info', 'DISK_FULL')
  // The node finishes its shutdown after its disk has free space again.
  writing.say('nemesis.1', { op: 'whole' }).wait(5000).ended('node-3', 1, null, undefined, DISK_FULL_OUTPUT)
  // A supervisor receives SIGTERM before it has noticed that a node was killed.
  killedOneNode(writing).ended('node-1', 1, null, 'SIGTERM', NODE_KILLED)
}

const NO_START = 'error: the quorum state cannot be opened [DATA_DIR_INVALID]. See the message.\n'
const DISK_FULL_OUTPUT =
  'error: /data has no space left [DISK_FULL]. Free disk space or reduce retention. A running node then accepts writes again automatically.\n'
const NODE_KILLED = '{"level":"error","nodeId":1001,"reason":"SIGKILL","msg":"machine.node-exited"}\n'
const LOST_ITS_LOG = '{"level":"error","error":"STORAGE_FAILED: the metadata log failed: ENOSPC","msg":"cluster.lost"}\n'

/** Valid behavior of compaction, retention and topic changes. */
function keptClean(writing: Writing): void {
  // One value is compacted away, an unacknowledged value survives, and a key that was never acknowledged is absent.
  writing.put('k.1', 'x', 'k1', [0, 0]).put('k.1', 'x', 'k2', [0, 1]).put('k.1', 'y', 'k3', [0, 2])
  writing.say('k.1', { op: 'put', type: 'invoke', id: 900, key: 'y', value: 'k4' })
  writing.say('k.1', { op: 'put', type: 'invoke', id: 901, key: 'w', value: 'k5' })
  writing.notPut('k.1', 'w', 'k6', 'fail', 'BUFFER_FULL').say('k.1', { op: 'fill', type: 'info', error: 'DELIVERY_TIMED_OUT' })
  writing.latest([1, 'x', 'k2'], [3, 'y', 'k4'])
  writing.kept(0, 10).kept(100, 1000).kept(90, 1000)
  // A retried creation finds that its first attempt succeeded, and an indeterminate deletion takes effect later.
  writing.change('delete', '-', 'UNKNOWN_TOPIC').change('create', '1').change('create', '2', 'TOPIC_ALREADY_EXISTS').change('alter', '3')
  writing.change('alter', '4').change('delete', '-', 'REQUEST_TIMED_OUT').topics({})
}

export const ANOMALOUS: Readonly<Partial<Record<AnomalyKind, readonly (() => Writing)[]>>> = {
  'inconsistent-offsets': [
    () =>
      twoSent()
        .sent('q.1', 'c', [0, 2])
        .notSent('p.1', 'x', 'info')
        .polled('r.1', [A, B, [2, 'x']])
        .final(A, B, [2, 'c']),
  ],
  'lost-write': [
    () => twoSent().final([1, 'b']),
    // The lost record was never acknowledged, but was read.
    () =>
      twoSent()
        .notSent('p.1', 'c', 'info')
        .sent('q.1', 'd', [0, 3])
        .polled('r.1', [A, B, [2, 'c']])
        .final(A, B, [3, 'd']),
  ],
  'lost-update': [
    () => begun().put('k.1', 'x', 'k1', [0, 0]).put('k.1', 'x', 'k2', [0, 1]).latest([0, 'x', 'k1']).final(),
    () => begun().put('k.1', 'x', 'k1', [0, 0]).latest().final(),
  ],
  'early-deletion': [() => begun().kept(100, 200)],
  'lost-change': [
    () => begun().change('create', '1').topics({}),
    () => begun().change('create', '1').change('alter', '2').topics({ T: '1' }),
    () => begun().change('create', '1').change('delete', '-').topics({ T: '1' }),
    () => begun().change('create', '1').change('alter', '2', 'REQUEST_TIMED_OUT').change('alter', '3').topics({ T: '2' }),
    () => begun().change('create', '1').change('delete', '-', 'REQUEST_TIMED_OUT').change('alter', '3').topics({}),
    // Two cases: a topic is created twice without a deletion; a topic is altered without having been created.
    () => begun().change('create', '1').change('create', '2').topics({ T: '2' }),
    () => begun().change('alter', '1').topics({ T: '1' }),
    () => begun().change('create', '1').change('alter', '2', 'UNKNOWN_TOPIC').topics({}),
    // The change definitely failed but took effect.
    () => begun().change('create', '1', 'INVALID_REPLICATION_FACTOR', 'fail').topics({ T: '1' }),
    () => begun().change('create', '1').change('alter', '2', 'NOT_CONTROLLER', 'fail').topics({ T: '2' }),
    () => begun().change('create', '1').change('delete', '-', 'NOT_CONTROLLER', 'fail').topics({}),
  ],
  unseen: [() => twoSent().final(A), () => twoSent().final(A, B).sent('q.1', 'c', [1, 0])],
  duplicate: [
    () => twoSent().final(A, B, [2, 'a']),
    // Two cases: an older value of a key is written again and hides the latest one; an unacknowledged value appears twice.
    () => begun().put('k.1', 'x', 'k1', [0, 0]).put('k.1', 'x', 'k2', [0, 1]).latest([1, 'x', 'k2'], [2, 'x', 'k1']).final(),
    () => begun().notPut('k.1', 'x', 'k1', 'info').latest([0, 'x', 'k1'], [1, 'x', 'k1']).final(),
  ],
  'aborted-read': [
    () => twoSent().notSent('q.1', 'c', 'fail').final(A, B, [2, 'c']),
    // A failed write is in the compacted log. This is an anomaly even though a newer value of its key follows it.
    () => begun().notPut('k.1', 'x', 'k1', 'fail').put('k.1', 'x', 'k2', [0, 1]).latest([0, 'x', 'k1'], [1, 'x', 'k2']).final(),
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A, B], 1).notCommitted('m.1', 1, 2, 'fail').took('o.1', 2, 2).final(A, B),
    () => twoSent().notCommitted('m.1', 1, 2, 'fail').looked({ group: 'g' }, 2).final(A, B),
  ],
  phantom: [
    () => twoSent().final(A, B, [2, 'c']),
    () => begun().put('k.1', 'x', 'k1', [0, 0]).latest([0, 'x', 'k1'], [1, 'y', 'k1']),
    () => begun().topics({ T: '1' }),
  ],
  'poll-skip': [
    () =>
      twoSent()
        .sent('p.1', 'c', [0, 2])
        .polled('r.1', [A])
        .polled('r.1', [[2, 'c']])
        .final(A, B, [2, 'c']),
    // The reader does not start at the first record.
    () => twoSent().polled('r.1', [B]).final(A, B),
    // Two cases in a group: a new owner starts after a record that was never delivered; a member skips its first record.
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A], 1).took('o.1', 2, 2).final(A, B),
    () => twoSent().took('m.1', 1, 0).polled('m.1', [B], 1).final(A, B),
  ],
  'nonmonotonic-poll': [
    () => ofKafka().polled('c.1', [A], 1).final(A, B),
    () => twoSent().polled('r.1', [A, B]).polled('r.1', [A]).final(A, B),
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A], 1).polled('m.1', [A], 1).final(A, B),
  ],
  'int-poll-skip': [
    () => twoSent().sent('p.1', 'd', [0, 3]).final(A, B, [3, 'd']),
    () =>
      twoSent()
        .sent('p.1', 'c', [0, 2])
        .polled('r.1', [A, [2, 'c']])
        .final(A, B, [2, 'c']),
  ],
  'int-nonmonotonic-poll': [() => twoSent().polled('r.1', [A, B, A]).final(A, B)],
  'nonmonotonic-send': [() => begun().sent('p.1', 'b', [0, 1]).sent('q.1', 'a', [0, 0]).final(A, B)],
  'int-nonmonotonic-send': [
    () => {
      const writing = begun()
      const [first, second] = [writing.begin('p.1', 'b'), writing.begin('p.1', 'a')]
      writing.say('p.1', { op: 'send', type: 'ok', id: first, at: [0, 1] })
      return writing.say('p.1', { op: 'send', type: 'ok', id: second, at: [0, 0] }).final(A, B)
    },
  ],
  'offset-regress': [
    // Four cases with Kafka consumers. A query returns a superseded offset, an offset that was never committed, or no offset. In the
    // fourth, a member starts before the committed offset.
    () => ofKafka().committed('c.1', 1, 1).committed('c.1', 1, 2).looked({ group: 'c' }, 1).final(A, B),
    () => ofKafka().committed('c.1', 1, 2).looked({ group: 'c' }, 1).final(A, B),
    () => ofKafka().committed('c.1', 1, 2).looked({ group: 'c' }).final(A, B),
    () => ofKafka().committed('c.1', 1, 2).joined('d.1', 2).took('d.1', 2, 0).final(A, B),
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A], 1).committed('m.1', 1, 1).took('o.1', 2, 0).final(A, B),
    () => twoSent().looked({ group: 'g' }, 1).looked({ group: 'g' }, 0).final(A, B),
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A], 1).committed('m.1', 1, 1).looked({ group: 'g' }, 0).final(A, B),
    // Two cases: a committed offset is missing from a response; a member starts before an offset that was auto-committed.
    () => twoSent().looked({ group: 'g' }, 1).looked({ group: 'g' }).final(A, B),
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A], 1).looked({ group: 'g' }, 1).took('o.1', 2, 0).final(A, B),
    () => twoSent().looked('end', 2).looked('end', 1).final(A, B),
    () => twoSent().looked('start', 1).looked('start', 0).final(A, B),
    () => begun().kept(1000, 9000).kept(1000, 8999),
  ],
  'double-ownership': [
    // Two cases with Kafka consumers: a partition has two owners in one generation; a commit from an old generation is accepted.
    () => ofKafka().joined('d.1', 1).took('d.1', 1, 0).final(A, B),
    () => ofKafka().joined('d.1', 2).took('d.1', 2, 0).committed('c.1', 1, 2).final(A, B),
    () => twoSent().took('m.1', 1, 0).took('o.1', 1, 0).final(A, B),
    // A commit is accepted although it was sent after another member took over the partition.
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A], 1).took('o.1', 2, 0).committed('m.1', 1, 1).final(A, B),
    // The old owner receives two deliveries after the takeover.
    () => twoSent().took('m.1', 1, 0).took('o.1', 2, 0).polled('m.1', [A], 1).polled('m.1', [B], 1).final(A, B),
  ],
  'double-lease': [
    // Two cases: the same attempt is delivered to two workers; an acknowledgement succeeds after the job was redelivered.
    () => ofWorkers().given('w.1', 0, 1).given('x.1', 0, 1).final(A),
    () => ofWorkers().given('w.1', 0, 1).given('x.1', 0, 2).did('w.1').final(A),
  ],
  'repeated-job': [() => ofWorkers().given('w.1', 0, 1).did('w.1').given('x.1', 0, 2).final(A)],
  'lost-job': [
    () => ofWorkers().sent('p.1', 'b', [0, 1]).given('w.1', 0, 1).did('w.1').final(A, B),
    // The job is not delivered again after a failed acknowledgement, or after a retry.
    () => ofWorkers().given('w.1', 0, 1).didNot('w.1', 'fail').final(A),
    () => ofWorkers().given('w.1', 0, 1, true).final(A),
  ],
  'realtime-lag': [
    // A reader or a group catches up only after more than a minute without faults, or only when the next fault starts.
    () =>
      late(twoSent().took('m.1', 1, 0).polled('m.1', [A, B], 1).polled('r.1', [A]))
        .polled('r.1', [B])
        .final(A, B),
    () =>
      late(twoSent().polled('r.1', [A, B]).took('m.1', 1, 0).polled('m.1', [A], 1))
        .polled('m.1', [B], 1)
        .final(A, B),
    () =>
      late(twoSent().took('m.1', 1, 0).polled('m.1', [A, B], 1))
        .say('nemesis.1', { op: 'period' })
        .polled('r.1', [A, B])
        .final(A, B),
  ],
  stall: [
    () => twoSent().say('nemesis.1', { op: 'heal' }).wait(90_000).say('nemesis.1', { op: 'drained' }).final(A, B),
    () => twoSent().say('nemesis.1', { op: 'not whole', what: 'node 1 is not in sync' }).final(A, B),
    () => twoSent().took('m.1', 1, 0).polled('m.1', [A], 1).say('nemesis.1', { op: 'drained' }).final(A, B),
    () => twoSent().polled('r.1', [A]).say('nemesis.1', { op: 'drained' }).say('r.1', { op: 'stop' }).final(A, B),
  ],
  'unexpected-end': [
    () => begun().ended('node-1', null, 'SIGABRT').final(),
    () => begun().ended('p.1', 1, null).final(),
    // Three cases: a node is killed unexpectedly, as by the OOM killer; it is killed because it ignored SIGTERM; it exits with an error on
    // SIGTERM.
    () => begun().ended('node-1', null, 'SIGKILL').final(),
    () => begun().ended('node-1', null, 'SIGKILL', 'SIGTERM').final(),
    () => begun().ended('node-1', 1, null, 'SIGTERM').final(),
    // A node exits with a storage error that no fault explains. Four cases: no disk was corrupted; another node's disk was; the corrupt
    // disk was already replaced; the node reports a full disk instead of the corruption.
    () => begun().ended('node-1', 1, null, undefined, NO_START).final(),
    () => damaged('node-2').ended('node-1', 1, null, undefined, NO_START).final(),
    () => damaged('node-1').say('nemesis.1', { op: 'replace', target: 'node-1' }).ended('node-1', 1, null, undefined, NO_START).final(),
    () => damaged('node-1').ended('node-1', 1, null, 'SIGTERM', DISK_FULL_OUTPUT).final(),
    // The node exits with DISK_FULL long after its disk had free space again.
    () => late(full()).ended('node-3', 1, null, undefined, DISK_FULL_OUTPUT).final(),
    // A supervisor's shutdown fails. Three cases: the killed node was on another machine; it was killed in an earlier period; the
    // supervisor reports another cause.
    () => killedOneNode().ended('node-2', 1, null, 'SIGTERM', NODE_KILLED).final(),
    () => late(killedOneNode()).ended('node-1', 1, null, 'SIGTERM', NODE_KILLED).final(),
    () => killedOneNode().ended('node-1', 1, null, 'SIGTERM', NODE_KILLED.replace('SIGKILL', 'killed after shutdown_timeout')).final(),
    // A running node must survive a full disk.
    () => full().ended('node-3', 1, null, undefined, LOST_ITS_LOG).final(),
    // A corrupt segment is replicated again and must not make the node exit.
    () => damaged('node-1', 'topics/chaos-0/00000000000000000000.log').ended('node-1', 1, null, undefined, NO_START).final(),
    () => damaged('node-1').ended('node-1', null, 'SIGSEGV', undefined, NO_START).final(),
    () => damaged('node-1').ended('node-1', 1, null, undefined, 'error: a defect [INTERNAL].\n').final(),
  ],
  'wrong-error': [
    () => ofKafka().say('c.1', { op: 'break', error: 'OFFSET_OUT_OF_RANGE' }).final(A, B),
    // A stale leader epoch needs a fault, and is expected of one library only.
    () => ofKafka().say('d.1', { op: 'break', error: 'FENCED_LEADER_EPOCH' }).final(A, B),
    () =>
      ofKafka()
        .say('nemesis.1', { op: 'fault', kind: 'stop', target: 'node-1' })
        .say('c.1', { op: 'break', error: 'FENCED_LEADER_EPOCH' })
        .final(A, B),
    () => ofKafka().notCommitted('c.1', 1, 2, 'info', 'INTERNAL').final(A, B),
    () => twoSent().notSent('p.1', 'c', 'info', 'OUT_OF_ORDER_SEQUENCE').final(A, B),
    () => twoSent().notSent('p.1', 'c', 'info', 'NOT_ENOUGH_REPLICAS_AFTER_APPEND').final(A, B),
    () => begun().notPut('k.1', 'x', 'k1', 'info', 'OUT_OF_ORDER_SEQUENCE').final(),
    () => begun().say('k.1', { op: 'fill', type: 'fail', error: 'RECORD_TOO_LARGE' }).final(),
    () => begun().notCommitted('m.1', 1, 2, 'info', 'INTERNAL').final(),
    // A storage error without a disk fault, or after the fault has ended.
    () => begun().notCommitted('m.1', 1, 2, 'info', 'STORAGE_FAILED').final(),
    () => full().say('nemesis.1', { op: 'whole' }).notCommitted('m.1', 1, 2, 'info', 'STORAGE_FAILED').final(),
    () => begun().change('create', '1', 'UNKNOWN_TOPIC').final(),
    () => begun().change('delete', '1', 'INVALID_REPLICATION_FACTOR').final(),
    () => twoSent().say('m.1', { op: 'die', error: 'INTERNAL' }).final(A, B),
  ],
}
