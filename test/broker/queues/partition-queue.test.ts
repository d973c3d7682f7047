/** How a partition leader serves the requests of queue workers, tested with a scripted coordinator. */
import { randomBytes } from 'node:crypto'
import { expect, it } from 'vitest'
import { Deadlines } from '../../../broker/limits/deadlines.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import { Purgatory } from '../../../broker/partitions/purgatory.ts'
import type { JobRequest, JobResponse } from '../../../broker/queues/leader/job-request.ts'
import { PartitionQueue, type PartitionQueueParts } from '../../../broker/queues/leader/partition-queue.ts'
import type { RoundRequest } from '../../../broker/queues/state/round.ts'
import { ReadLease, ReadMemory } from '../../../broker/limits/read-memory.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { PrioritySpans } from '../../../log/priority-spans.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { silentLog } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const MIB = 1024 * 1024
const NO_MORE = { nextOffset: 6, readyCount: 0, hasMore: false, isFull: false, nextChangeMs: undefined, hasBacklogs: false }

interface Options extends Pick<PartitionQueueParts, 'decide' | 'isPaused'> {
  readonly checkLeadership?: () => void
  readonly readMemory?: ReadMemory
  /** The result of every read from the log. */
  readonly batches?: readonly Buffer[]
}

/** A queue of a partition with five records. */
function queueWith(time: VirtualTime, { checkLeadership = () => {}, batches = [], ...parts }: Options): PartitionQueue {
  const log = { logStartOffset: 0, prioritySpans: new PrioritySpans(), readCached: () => undefined, read: () => Promise.resolve(batches) }
  const partition = {
    name: 'jobs-0',
    highWatermark: 5,
    stableOffset: 5,
    log,
    records: log,
    download() {},
    parked: new Set(),
    checkLeadership,
    checkWatermarkKnown() {},
  }
  return new PartitionQueue({
    createFilter: (conditions) => ({ conditions, isEmpty: true }) as never,
    onScanned: () => {},
    partition: partition as unknown as Partition,
    clock: time,
    timers: time,
    random: { float: Math.random, bytes: randomBytes },
    purgatory: new Purgatory(time, time, 10),
    deadlines: new Deadlines(time, time),
    readMemory: new ReadMemory(MIB, { clock: time, timers: time }),
    supportsPriorities: () => true,
    isAddedLater: () => Promise.resolve(false),
    consumerCountOf: () => 0,
    shared: {
      name: { group: 'crew', topic: 'jobs' },
      isNew: () => Promise.resolve(false),
      call: () => Promise.resolve({ filter: [], waitMs: 0, permits: undefined }),
      reserve: async () => 0,
      exists: () => true,
    },
    options: {
      name: { group: 'crew', topic: 'jobs' },
      time: { now: () => 0 },
      claim: () => Promise.resolve({ count: 0, duplicates: [] }),
      finishedAmong: () => Promise.resolve([]),
    },
    mixedOrdering: '',
    log: silentLog,
    ...parts,
  })
}

function requestAt(time: VirtualTime): JobRequest {
  return {
    worker: 'w',
    settlements: [],
    wanted: { max: 1, leaseMs: 1000, attemptsMax: 5 },
    maxBytes: 1000,
    deadlineMs: time.monotonic() + 1000,
    isOrdered: false,
    fromEnd: false,
    check: () => {},
  }
}

it('a job whose record the node does not have is released, and does not count as deleted', async () => {
  const time = new VirtualTime()
  const asked: RoundRequest['calls'][number]['settlements'][number][] = []
  const queue = queueWith(time, {
    isPaused: false,
    // The coordinator leases offset 5, which this node lacks: the node is no longer the leader, and its successor has added that record.
    decide: ({ calls }) => {
      asked.push(...calls.flatMap(({ settlements }) => settlements))
      const answers = calls.map(({ wanted }) => ({
        lost: [],
        leased: wanted.max > 0 ? [{ offset: 5, attempt: 1, leaseMs: 1000, isSuspect: false }] : [],
      }))
      return Promise.resolve({ answers, ...NO_MORE })
    },
  })
  let answer: JobResponse | TidemarkError | undefined
  queue.submit(requestAt(time), (told) => (answer = told))
  await time.advance(1000)
  expect(answer).toMatchObject({ code: 'OFFSET_NOT_AVAILABLE', retriable: true })
  expect(asked).toEqual([{ offset: 5, attempt: 1, outcome: { kind: 'return' } }])
})

it('a job whose worker has stopped waiting is released, even if the node has lost leadership in the meantime', async () => {
  const time = new VirtualTime()
  const returned: number[] = []
  let isLeader = true
  const queue = queueWith(time, {
    isPaused: false,
    checkLeadership: () => {
      if (!isLeader) throw new TidemarkError('NOT_LEADER')
    },
    decide: ({ calls }) => {
      returned.push(...calls.flatMap(({ settlements }) => settlements.map(({ offset }) => offset)))
      const answers = calls.map(({ wanted }) => ({
        lost: [],
        leased: wanted.max > 0 ? [{ offset: 4, attempt: 1, leaseMs: 1000, isSuspect: false }] : [],
      }))
      if (calls.some(({ wanted }) => wanted.max > 0)) {
        call.cancel()
        isLeader = false
      }
      return Promise.resolve({ answers, ...NO_MORE })
    },
  })
  const call = queue.submit(requestAt(time), () => {})
  await time.advance(1000)
  expect(returned).toEqual([4])
})

it('a node that loses leadership during a backoff releases the jobs of the repeated round', async () => {
  const time = new VirtualTime()
  const returned: number[] = []
  let isLeader = true
  const queue = queueWith(time, {
    isPaused: false,
    checkLeadership: () => {
      if (!isLeader) throw new TidemarkError('NOT_LEADER')
    },
    decide: async ({ calls }) => {
      if (isLeader) throw new TidemarkError('NOT_COORDINATOR', 'failover', { retryAfterMs: 100 })
      returned.push(
        ...calls.flatMap(({ settlements }) => settlements.filter(({ outcome }) => outcome.kind === 'return').map(({ offset }) => offset)),
      )
      const leased = [{ offset: 4, attempt: 1, leaseMs: 1000, isSuspect: false }]
      return { answers: calls.map(({ wanted }) => ({ lost: [], leased: wanted.max > 0 ? leased : [] })), ...NO_MORE }
    },
  })
  let response: JobResponse | TidemarkError | undefined
  queue.submit(requestAt(time), (result) => (response = result))
  await time.advance(0)
  isLeader = false
  await time.advance(1000)
  expect(response).toMatchObject({ code: 'NOT_LEADER' })
  expect(returned).toEqual([4])
})

it.each([
  ['the node loses leadership', 'NOT_LEADER'],
  ['the queue is closed', 'SHUTTING_DOWN'],
  ['the coordinator stays unavailable', 'COORDINATOR_LOAD_IN_PROGRESS'],
] as const)('an acknowledgement that has failed because %s is not applied afterwards', async (_cause, code) => {
  const time = new VirtualTime()
  const applied: unknown[] = []
  let isLeader = true
  let response: JobResponse | TidemarkError | undefined
  const queue = queueWith(time, {
    isPaused: false,
    checkLeadership: () => {
      if (!isLeader) throw new TidemarkError('NOT_LEADER')
    },
    // The coordinator becomes available right after the worker has its response.
    decide: async ({ calls }) => {
      if (response === undefined) throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', 'loading', { outcome: 'failed' })
      applied.push(...calls.flatMap(({ settlements }) => settlements))
      return { answers: calls.map(() => ({ lost: [], leased: [] })), ...NO_MORE }
    },
  })
  const settlements = [{ offset: 1, attempt: 1, outcome: { kind: 'done' } as const }]
  queue.submit({ ...requestAt(time), settlements }, (result) => (response = result))
  await time.advance(0)
  if (code === 'NOT_LEADER') isLeader = false
  if (code === 'SHUTTING_DOWN') queue.close(new TidemarkError(code))
  await time.advance(20_000)
  expect(response).toMatchObject({ code })
  expect(response).not.toMatchObject({ outcome: 'indeterminate' })
  expect(applied).toEqual([])
})

it('while the group is paused, it only settles jobs and requests the start position at most once', async () => {
  const time = new VirtualTime()
  const asked: (readonly [settled: number, wanted: number])[] = []
  const queue = queueWith(time, {
    isPaused: true,
    // The coordinator always reports an expired lease, so the queue could keep requesting work forever.
    decide: ({ calls }) => {
      for (const { settlements, wanted } of calls) asked.push([settlements.length, wanted.max])
      return Promise.resolve({ answers: calls.map(() => ({ lost: [], leased: [] })), ...NO_MORE, hasMore: true, nextChangeMs: 0 })
    },
  })
  const answers: (JobResponse | TidemarkError)[] = []
  queue.submit(requestAt(time), (told) => answers.push(told))
  await time.advance(900)
  expect([asked, answers]).toEqual([[[0, 0]], []])
  const settlements = [{ offset: 1, attempt: 1, outcome: { kind: 'done' } as const }]
  queue.submit({ ...requestAt(time), settlements }, (told) => answers.push(told))
  await time.advance(50)
  expect(asked).toEqual([
    [0, 0],
    [1, 0],
  ])
  expect(answers).toMatchObject([{ jobs: [], lost: [] }])
  await time.advance(50)
  expect(answers).toHaveLength(2)
  expect(asked).toHaveLength(2)
})

it('workers that wait while the group is paused are served as soon as it is resumed', async () => {
  const time = new VirtualTime()
  const wanted: number[] = []
  const queue = queueWith(time, {
    isPaused: true,
    decide: ({ calls }) => {
      wanted.push(...calls.map((call) => call.wanted.max))
      return Promise.resolve({ answers: calls.map(() => ({ lost: [], leased: [] })), ...NO_MORE, hasMore: wanted.length < 2 })
    },
  })
  queue.submit(requestAt(time), () => {})
  await time.advance(500)
  expect(wanted).toEqual([0])
  queue.setPaused(false)
  await time.advance(0)
  expect(wanted).toEqual([0, 1])
})

it('retries the same request until the coordinator responds, and releases jobs that no worker waits for', async () => {
  const time = new VirtualTime()
  const rounds: (number | undefined)[] = []
  const returned: number[] = []
  const queue = queueWith(time, {
    isPaused: false,
    decide: ({ calls, round }) => {
      returned.push(...calls.flatMap(({ settlements }) => settlements.map(({ offset }) => offset)))
      if (returned.length === 0) rounds.push(round)
      if (rounds.length < 4) return Promise.reject(new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS'))
      const leased = (max: number) => (max > 0 ? [{ offset: 4, attempt: 1, leaseMs: 1000, isSuspect: false }] : [])
      return Promise.resolve({ answers: calls.map(({ wanted }) => ({ lost: [], leased: leased(wanted.max) })), ...NO_MORE })
    },
  })
  const call = queue.submit(requestAt(time), () => {})
  await time.advance(60)
  call.cancel()
  await time.advance(1000)
  expect(rounds).toHaveLength(4)
  expect(new Set(rounds).size).toBe(1)
  expect(returned).toEqual([4])
})

it('workers do not wait for the coordinator once another node leads the partition', async () => {
  const time = new VirtualTime()
  let isLeader = true
  const queue = queueWith(time, {
    isPaused: false,
    checkLeadership: () => {
      if (!isLeader) throw new TidemarkError('NOT_LEADER')
    },
    decide: () => {
      isLeader = false
      return Promise.reject(new TidemarkError('COORDINATOR_NOT_AVAILABLE'))
    },
  })
  let answer: JobResponse | TidemarkError | undefined
  queue.submit(requestAt(time), (told) => (answer = told))
  await time.advance(10)
  expect(answer).toMatchObject({ code: 'NOT_LEADER' })
})

it.each(['UNKNOWN_TOPIC', 'NOT_LEADER'] as const)('a waiting worker gets %s at once when that happens during a round', async (code) => {
  const time = new VirtualTime()
  let isGone = false
  const queue = queueWith(time, {
    isPaused: false,
    checkLeadership: () => {
      if (isGone) throw new TidemarkError(code)
    },
    decide: ({ calls }) => {
      isGone = true
      return Promise.resolve({ answers: calls.map(() => ({ lost: [], leased: [] })), ...NO_MORE })
    },
  })
  const answers: (JobResponse | TidemarkError)[] = []
  queue.submit(requestAt(time), (answer) => answers.push(answer))
  await time.advance(10)
  expect(answers).toMatchObject([{ code }])
})

const NO_RESPONSE = new TidemarkError('REQUEST_TIMED_OUT')
const NOT_COORDINATOR = new TidemarkError('NOT_COORDINATOR', 'the coordinator has moved', { outcome: 'failed' })
const FENCED = new TidemarkError('FENCED_LEADER_EPOCH', 'another node leads', { outcome: 'failed' })

it.each([
  ['does not respond', [NO_RESPONSE], 'NOT_LEADER', 'indeterminate'],
  ['refuses', [NOT_COORDINATOR], 'NOT_LEADER', 'failed'],
  ['does not respond and then refuses', [NO_RESPONSE, NOT_COORDINATOR], 'NOT_LEADER', 'indeterminate'],
  ['fences the leader', [FENCED], 'FENCED_LEADER_EPOCH', 'failed'],
  ['does not respond and then fences the leader', [NO_RESPONSE, FENCED], 'FENCED_LEADER_EPOCH', 'indeterminate'],
])('a deposed leader reports the outcome of an acknowledgement when the coordinator %s', async (_, errors, code, outcome) => {
  const time = new VirtualTime()
  const remaining = [...errors]
  const queue = queueWith(time, {
    isPaused: false,
    checkLeadership: () => {
      if (remaining.length === 0) throw new TidemarkError('NOT_LEADER', 'another node leads', { outcome: 'failed' })
    },
    decide: () => Promise.reject(remaining.shift() as TidemarkError),
  })
  const answers: (JobResponse | TidemarkError)[] = []
  const settlements = [{ offset: 1, attempt: 1, outcome: { kind: 'done' } as const }]
  queue.submit({ ...requestAt(time), settlements }, (answer) => answers.push(answer))
  await time.advance(1000)
  expect(answers).toMatchObject([{ code, outcome }])
})

it('waits for read memory instead of leasing and releasing the same job in a loop', async () => {
  const time = new VirtualTime()
  const readMemory = new ReadMemory(MIB, { clock: time, timers: time })
  const other = new ReadLease(readMemory)
  other.resize(2 * MIB)
  const builder = new BatchBuilder()
  builder.append(null, Buffer.alloc(MIB), 0)
  let leaseCount = 0
  const queue = queueWith(time, {
    isPaused: false,
    readMemory,
    batches: [builder.buildSync()],
    decide: ({ calls }) => {
      const answers = calls.map(({ wanted }) => ({
        lost: [],
        leased: wanted.max > 0 && ++leaseCount < 10 ? [{ offset: 0, attempt: 1, leaseMs: 1000, isSuspect: false }] : [],
      }))
      return Promise.resolve({ answers, ...NO_MORE, hasMore: leaseCount < 10 })
    },
  })
  let answer: JobResponse | TidemarkError | undefined
  queue.submit(requestAt(time), (result) => (answer = result))
  await time.advance(100)
  // Settling a job interrupts the queue's wait for read memory.
  queue.release('other', [{ offset: 1, attempt: 1 }])
  await time.advance(100)
  expect([answer, leaseCount]).toEqual([undefined, 2])
  other.resize(0)
  await time.advance(100)
  expect(answer).toMatchObject({ jobs: [{ record: { offset: 0 } }] })
  queue.close(new TidemarkError('NOT_LEADER'))
  expect(readMemory.budget.usedBytes).toBe(0)
})
