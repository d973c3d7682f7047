/** The outcomes of jobs in the queue state: their index, their archiving, and cancellation. */
import { describe, expect, it } from 'vitest'
import { deleteState, purge, restart } from '../../../broker/queues/state/finish-jobs.ts'
import { endAcks } from '../../../broker/queues/state/pending-acks.ts'
import { Archiver } from '../../../broker/queues/results/archiver.ts'
import { beginStep, pendingStep } from '../../../broker/queues/results/pending-step.ts'
import { dropExpiredPages, indexStep, nextStep, relocate } from '../../../broker/queues/results/archive-decisions.ts'
import { type IndexPage, PAGE_OFFSETS, positionIn, withEntries } from '../../../broker/queues/results/index-page.ts'
import { cancelJob, lookUpJob } from '../../../broker/queues/status/job-status.ts'
import type { SettlementOutcome } from '../../../broker/queues/state/round.ts'
import { fc } from '../../support/properties.ts'
import { Played } from './played.ts'

const done = (offset: number): SettlementOutcome => ({ kind: 'done', result: Buffer.from(`result ${offset}`) })

/** A queue with an in-memory results topic. */
class Tasks extends Played {
  readonly archive: string[] = []
  readonly #keys: Map<number, number>

  constructor(count: number, keyOf: (offset: number) => number = () => 0) {
    super(count, keyOf)
    this.#keys = new Map(Array.from({ length: count }, (_, offset) => [offset, keyOf(offset)]))
  }

  /** Leases up to `max` jobs and settles them. Returns their offsets. */
  run(max: number, outcomeOf = done): number[] {
    const { leased } = this.work('w', max)
    this.work(
      'w',
      0,
      leased.map(({ offset, attempt }) => ({ offset, attempt, outcome: outcomeOf(offset) })),
    )
    return leased.map(({ offset }) => offset)
  }

  cancel(offset: number): void {
    const { nowMs, logStartOffset, limits } = this
    this.write(cancelJob(this.state, offset, { ...limits, unfinishedMax: 1000, nowMs, logStartOffset, keys: this.#keys }))
  }

  archiveAll(): void {
    for (let step = nextStep(this.state); step.slots.size > 0; step = nextStep(this.state)) {
      const positions = step.outcomes.map(({ state, result }) => this.archive.push(String(result ?? state)) - 1)
      for (let records = indexStep(this.state, step, positions); records.length > 0; records = indexStep(this.state, step, positions))
        this.write(records)
    }
  }

  /** The job's result, or else its state. */
  show(offset: number): string {
    const job = lookUpJob(this.state, offset, this.#keys)
    return job.state === 'archived' ? this.archive[job.position]! : String(('result' in job && job.result) || job.state)
  }
}

describe('an index page', () => {
  it('maps each offset to its latest position', async () => {
    const entries = fc.array(
      fc.tuple(
        fc.nat(40),
        fc.oneof(
          fc.nat(40),
          fc.nat({ max: 2 ** 31 - 1 }).map((n) => n * 1000),
        ),
      ),
      { minLength: 1 },
    )
    await fc.assert(
      fc.property(fc.array(entries, { minLength: 1 }), (steps) => {
        const base = 7 * PAGE_OFFSETS
        const shifted = steps.map((step) => step.map(([index, position]) => [base + index, position] as const))
        const page = shifted.reduce<IndexPage | undefined>(withEntries, undefined)!
        const model = new Map(shifted.flat())
        for (let offset = base; offset < base + 42; offset++) expect(positionIn(page, offset)).toBe(model.get(offset))
      }),
    )
  })

  it('needs one run for jobs that finish in order, even one at a time', () => {
    let page: IndexPage | undefined
    for (let offset = 0; offset < 200; offset++) page = withEntries(page, [[offset, 1000 + offset]])
    expect([...page!.runs]).toEqual([0, 200, 0])
  })
})

it('every job ends with its own result or as cancelled, through backlogs, compaction, archiving and failovers', async () => {
  const COUNT = 60
  const offsets = Array.from({ length: COUNT }, (_, offset) => offset)
  const step = fc.oneof(
    fc.tuple(fc.constant('run'), fc.integer({ min: 1, max: 5 })),
    fc.tuple(fc.constantFrom('cancel', 'compact'), fc.nat(COUNT - 1)),
    fc.tuple(fc.constantFrom('hold', 'archive', 'reload', 'expire'), fc.constant(1)),
  )
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: 'max' }), fc.constantFrom(0, 1, 3), (steps, keyCount) => {
      const queue = new Tasks(COUNT, (offset) => (keyCount === 0 ? 0 : 1 + (offset % keyCount)))
      Object.assign(queue.limits, { unfinishedMax: 16 })
      Object.assign(queue.wanted, { attemptsMax: 1000 })
      queue.scanCount = 7
      const [cancelled, completed] = [new Set<number>(), new Set<number>()]
      const run = (max: number): void => {
        for (const offset of queue.run(max)) {
          expect([cancelled.has(offset), completed.has(offset)]).toEqual([false, false])
          completed.add(offset)
        }
      }
      for (const [kind, number] of steps) {
        if (kind === 'run') run(number)
        if (kind === 'hold') queue.work('stalled', 1)
        if (kind === 'compact' && queue.show(number) === 'cancelled') queue.compacted.add(number)
        if (kind === 'archive') queue.archiveAll()
        if (kind === 'reload') queue.reload()
        if (kind === 'expire') queue.nowMs += 100
        if (kind === 'cancel') queue.cancel(number)
        if (kind === 'cancel' && !completed.has(number)) cancelled.add(number)
        const unfinished = offsets.filter((offset) => !cancelled.has(offset) && !completed.has(offset))
        expect(unfinished.filter((offset) => !/waiting|running/.test(queue.show(offset)))).toEqual([])
      }
      queue.nowMs += 100
      for (let round = 0; round < 3 * COUNT && queue.state.progress?.startOffset !== COUNT; round++) run(5)
      const expected = offsets.map((offset) => (cancelled.has(offset) ? 'cancelled' : `result ${offset}`))
      expect(offsets.map((offset) => queue.show(offset))).toEqual(expected)
      queue.archiveAll()
      queue.reload()
      expect(offsets.map((offset) => queue.show(offset))).toEqual(expected)
      expect([queue.state.progress?.startOffset, queue.state.blockCount, queue.state.results.unarchivedBytes]).toEqual([COUNT, 0, 0])
      expect(queue.totals).toMatchObject({ completed: completed.size, cancelled: cancelled.size, compacted: 0 })
    }),
    { numRuns: 40 },
  )
})

it('ignores the result of a worker that has lost its lease', () => {
  const queue = new Tasks(1)
  queue.work('stalled', 1)
  queue.nowMs += 100
  queue.run(1)
  const { errors } = queue.work('stalled', 0, [{ offset: 0, attempt: 1, outcome: { kind: 'done', result: Buffer.from('stale') } }])
  expect([errors[0]?.code, queue.show(0)]).toEqual(['INVALID_RECORD_STATE', 'result 0'])
})

it.for(['commit', 'abort'] as const)('neither shows nor archives the result of an open transaction, until its %s', (effect) => {
  const queue = new Tasks(1)
  queue.run(1, () => ({ kind: 'done-in-transaction', transaction: { producerId: 1, epoch: 0 }, result: Buffer.from('tentative') }))
  queue.archiveAll()
  expect([queue.show(0), queue.archive]).toEqual(['running', []])
  expect(() => queue.cancel(0)).toThrow(/open transaction/)
  queue.write(endAcks(queue.state, () => effect, queue.nowMs).records)
  queue.nowMs += 100
  queue.work('w', 0)
  queue.write(purge(queue.state, { from: 0, upTo: 1 }, queue.nowMs).records)
  queue.reload()
  queue.archiveAll()
  expect([queue.show(0), queue.archive]).toEqual(effect === 'commit' ? ['tentative', ['tentative']] : ['finished', []])
})

it('reuses the keys of its state records, and frees the index as results expire', () => {
  const queue = new Tasks(2 * PAGE_OFFSETS)
  while (queue.run(512).length > 0) queue.archiveAll()
  expect([...queue.log.values()].filter(({ kind }) => kind === 'outcomes')).toHaveLength(1)
  queue.write(dropExpiredPages(queue.state, PAGE_OFFSETS + 1))
  expect([queue.state.results.pages.size, queue.show(0), queue.show(PAGE_OFFSETS + 1)]).toEqual([
    1,
    'expired',
    `result ${PAGE_OFFSETS + 1}`,
  ])
  queue.write(relocate(queue.state, { topicId: 'new', partition: 0 }))
  expect([queue.state.results.pages.size, queue.show(PAGE_OFFSETS + 1)]).toEqual([0, 'expired'])
})

it('a node refuses results beyond 256 MiB that are not archived, until its queues have drained', () => {
  const shards = [{ busy: new Set() }, { busy: new Set() }] as never[]
  const archiver = new Archiver({ shards: () => shards, runtime: { clock: { monotonic: () => 0 } } } as never)
  for (let at = 0; at < 256; at++) archiver.admit(shards[at % 2]!, 1024 * 1024)
  expect(() => archiver.admit(shards[0]!, 1)).toThrow(/holds 268435456 bytes of results/)
  archiver.tick(shards[1]!)
  expect(() => archiver.admit(shards[0]!, 1)).not.toThrow()
})

it.each([0, 1, 2, 3, 4, 5, 6])('a reset to offset %i forgets the archived and unarchived outcomes of the jobs that run again', (offset) => {
  const queue = new Tasks(6)
  queue.run(3)
  queue.archiveAll()
  queue.run(3)
  queue.write(restart(queue.state, offset, 1))
  queue.run(6, () => ({ kind: 'done' }))
  queue.archiveAll()
  const offsets = [0, 1, 2, 3, 4, 5]
  expect(offsets.map((one) => queue.show(one))).toEqual(offsets.map((one) => (one < offset ? `result ${one}` : 'finished')))
})

it('a reset keeps the results of jobs that do not run again, and a deletion leaves no state', () => {
  const queue = new Tasks(3)
  queue.run(2)
  queue.archiveAll()
  queue.run(1)
  queue.write(restart(queue.state, 1, 1))
  expect([0, 1, 2].map((offset) => queue.show(offset))).toEqual(['result 0', 'waiting', 'waiting'])
  queue.run(2, () => ({ kind: 'done', result: Buffer.from('again') }))
  queue.archiveAll()
  expect([0, 1, 2].map((offset) => queue.show(offset))).toEqual(['result 0', 'again', 'again'])
  queue.write(deleteState(queue.state))
  expect([...queue.log.values()].filter(({ value }) => value !== null)).toEqual([])
})

describe('a pending archiving step', () => {
  function begun() {
    const tasks = new Tasks(6)
    tasks.run(3)
    const step = nextStep(tasks.state)
    const pending = { slots: step.slots, batches: [{ producerId: 2 ** 52 + 1, baseSequence: 7, members: step.outcomes }] }
    tasks.write(beginStep(tasks.state, pending))
    return { tasks, step, pending }
  }

  it('keeps its batches while more jobs finish, and ends when they are indexed', () => {
    const { tasks, step, pending } = begun()
    tasks.run(3)
    expect(pendingStep(tasks.state)).toEqual(pending)
    tasks.write(indexStep(tasks.state, step, [0, 1, 2]))
    expect(tasks.state.results.location?.pending).toBeUndefined()
  })

  it('is obsolete once a reset has changed its outcomes', () => {
    const { tasks } = begun()
    tasks.write(restart(tasks.state, 2, 1))
    expect(pendingStep(tasks.state)).toBeUndefined()
  })
})

describe('an outcome that the results topic refuses', () => {
  it('stays in the state while the others of its slot are archived, and is skipped until it is due', () => {
    const tasks = new Tasks(6)
    tasks.run(3)
    tasks.run(3)
    const step = nextStep(tasks.state)
    const positions = step.outcomes.map(({ offset, result }) => (offset % 3 === 1 ? undefined : tasks.archive.push(String(result)) - 1))
    for (let records = indexStep(tasks.state, step, positions); records.length > 0; records = indexStep(tasks.state, step, positions))
      tasks.write(records)
    expect(nextStep(tasks.state, (offset) => offset === 1).outcomes.map(({ offset }) => offset)).toEqual([4])
    tasks.archiveAll()
    expect(tasks.archive).toEqual([0, 2, 3, 5, 1, 4].map((offset) => `result ${offset}`))
    expect([0, 1, 2, 3, 4, 5].map((offset) => tasks.show(offset))).toEqual(tasks.archive.toSorted())
  })
})
