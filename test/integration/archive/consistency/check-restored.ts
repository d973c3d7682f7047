/** Checks that a restored cluster is one moment of the original, and that the application continues from there exactly once. */
import { expect, vi } from 'vitest'
import { type Tidemark, TidemarkError } from '../../../../client/index.ts'
import { deadLetterTopic } from '../../../../protocol/jobs/dead-letters.ts'
import { contentOf } from '../archive-support.ts'
import {
  CLERK,
  CONSUMER_GROUP,
  isRejected,
  PARTITIONS,
  processTransfers,
  QUEUE,
  ROUTES,
  resultOf,
  TELLERS,
  transfer,
  type Write,
  writerOf,
} from './bank.ts'

const PATIENCE_MS = 30_000

/** The restored state is that of an instant in this range. */
export interface Moment {
  readonly earliestMs: number
  readonly latestMs: number
}

/** `writes` are all the writes that the original cluster has acknowledged. */
export async function checkOneMoment(tm: Tidemark, writes: readonly Write[]): Promise<Moment> {
  expect((await tm.admin.groups.describe(CONSUMER_GROUP)).members, 'members of the restored group').toEqual([])
  await eventually(async () => expect(await tm.admin.delayed.count('reminders')).toMatchObject({ waiting: 0, due: 0 }))
  for (const topic of ['debits', 'credits', 'latest', 'reminders']) await untilStable(tm, topic)

  const debits = await valuesOf(tm, 'debits')
  expectSame('credits', await valuesOf(tm, 'credits'), debits)
  const values = [...debits, ...(await valuesOf(tm, 'notes')), ...(await valuesOf(tm, 'reminders'))]
  const restored = new Set(values)
  const included = writes.filter(({ value }) => restored.has(value))
  const excluded = writes.filter(({ value }) => !restored.has(value))
  expectSame(
    'the restored writes',
    values,
    included.map(({ value }) => value),
  )
  const lastOf = (writer: string): string | undefined => included.findLast(({ value }) => writerOf(value) === writer)?.value
  const latest = new Map((await contentOf(tm, 'latest')).map(({ key, value }) => [key, value]))
  expect(
    TELLERS.map((teller) => latest.get(teller)),
    'the compacted topic',
  ).toEqual(TELLERS.map(lastOf))
  expect([...TELLERS, CLERK].map(lastOf)).not.toContain(undefined)

  const earliestMs = Math.max(...included.map(({ startedMs }) => startedMs))
  const omitted = excluded.filter(({ acknowledgedMs }) => acknowledgedMs < earliestMs)
  expect(omitted, 'missing writes that were acknowledged before a restored one began').toEqual([])
  return { earliestMs, latestMs: Math.min(...excluded.map(({ acknowledgedMs }) => acknowledgedMs)) }
}

/** Resumes the routes, the consumer and the worker. Returns the number of transfers that they had not finished. */
export async function checkResumed(tm: Tidemark): Promise<number> {
  const payable = (values: readonly string[]): string[] => values.filter((value) => !isRejected(value))
  const unfinishedCount = payable(await valuesOf(tm, 'credits')).length - (await valuesOf(tm, 'receipts')).length
  // Each stage keeps the order of a partition, so it has written any duplicates by the time that it writes these transfers.
  for (const partition of PARTITIONS) await tm.transaction((tx) => transfer(tx, `new.${partition}`, partition, partition))
  for (const { name } of ROUTES) await tm.admin.routes.resume(name)
  const stop = new AbortController()
  const check = async (): Promise<void> => {
    for (const { from, to } of [...ROUTES, { from: 'credits', to: 'jobs' }]) await checkCopied(tm, from, to)
    const jobs = await checkResults(tm)
    await untilStable(tm, 'receipts')
    await eventually(async () => expectSame('receipts', await valuesOf(tm, 'receipts'), payable(jobs)))
    // A job is reported as failed before its letter is written.
    await eventually(async () =>
      expect(await tm.admin.queues.describe({ topic: 'jobs' })).toMatchObject(PARTITIONS.map(() => ({ dead: 0 }))),
    )
    // A crash can leave two dead letters for one job.
    const letters = new Set(await valuesOf(tm, deadLetterTopic('jobs', QUEUE.group)))
    expectSame('dead letters', [...letters], jobs.filter(isRejected))
  }
  await Promise.all([processTransfers(tm, stop.signal), check().finally(() => stop.abort())])
  return unfinishedCount
}

async function checkCopied(tm: Tidemark, from: string, to: string): Promise<void> {
  const copies = await eventually(async () => {
    const values = await valuesOf(tm, to)
    expect(values.filter((value) => writerOf(value) === 'new').length, `new records in ${to}`).toBeGreaterThanOrEqual(PARTITIONS.length)
    return values
  })
  const originals = await valuesOf(tm, from)
  expectSame(to, copies, originals)
  expect(copies, `the order of ${to}`).toEqual(originals)
}

/** Waits for the outcome of every job. Returns the jobs' values. */
async function checkResults(tm: Tidemark): Promise<string[]> {
  const queue = tm.queue('jobs', QUEUE)
  const jobs = await contentOf(tm, 'jobs')
  for (const { partition, offset, value = '' } of jobs) {
    const outcome = await queue.result({ partition, offset }, { timeout: PATIENCE_MS }).catch((error) => TidemarkError.from(error).code)
    expect(outcome, `the job ${value} at ${partition}@${offset}`).toBe(isRejected(value) ? 'JOB_FAILED' : resultOf(value))
  }
  return jobs.map(({ value = '' }) => value)
}

function untilStable(tm: Tidemark, topic: string): Promise<void> {
  return eventually(async () => {
    const open = (await tm.admin.offsets(topic)).filter(
      ({ highWatermark, lastStableOffset = highWatermark }) => lastStableOffset < highWatermark,
    )
    expect(open, `open transactions in ${topic}`).toEqual([])
  })
}

/** In the order of partitions and offsets. */
async function valuesOf(tm: Tidemark, topic: string): Promise<string[]> {
  return (await contentOf(tm, topic)).map(({ value = '' }) => value)
}

function expectSame(subject: string, actual: readonly string[], expected: readonly string[]): void {
  const [found, wanted] = [new Set(actual), new Set(expected)]
  const differences = {
    missing: [...wanted.difference(found)],
    unexpected: [...found.difference(wanted)],
    duplicated: actual.filter((value, at) => actual.indexOf(value) < at),
  }
  expect(differences, subject).toEqual({ missing: [], unexpected: [], duplicated: [] })
}

function eventually<Result>(attempt: () => Promise<Result>): Promise<Result> {
  return vi.waitFor(attempt, { interval: 100, timeout: PATIENCE_MS })
}
