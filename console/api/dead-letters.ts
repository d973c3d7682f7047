/**
 * What the workers of a group have given up: lists it, sends it back to its topic, or drops it. The topic of dead letters is a queue itself, of the
 * same group, so that each letter is done once. `protocol/dead-letters.ts` has the names used here.
 */
import type { LeasedJob, PeekedJob, Record as StoredRecord, Settlement } from '../../protocol/gen/tidemark/v1/queues.ts'
import { numberOf } from '../parts/format.ts'
import { bytesFrom } from './base64.ts'
import { call, checked, type Json } from './call.ts'
import { reportGap } from './gaps.ts'
import { writeRecords } from './records.ts'

type Headers = Json<StoredRecord>['headers']

const PREFIX = 'tidemark-dead-'
/** How often a record was given up, and where it stood at first: that goes back with it. */
const KEPT: readonly string[] = [`${PREFIX}count`, `${PREFIX}first`]

export interface DeadLetter {
  readonly topic: string
  readonly partition: number
  readonly offset: number
  readonly reason: string
  readonly attempts: number
  readonly originPartition: string
  readonly originOffset: string
  readonly key: string
  readonly writtenMs: number
  readonly returns: number
}

interface DeadTopic {
  readonly name: string
  readonly partitions: readonly number[]
}

/** A name that no topic may have is written another way, with a hash behind it: then the letters say whose they are. */
async function deadTopics(topic: string, group: string, signal?: AbortSignal): Promise<readonly DeadTopic[]> {
  const clean = `${topic}.${group}`.replaceAll(/[^a-zA-Z0-9._-]/g, '-')
  const describe = (request: object) => call('Cluster', 'describeTopics', request, { signal })
  const [{ topics }, named] = await Promise.all([describe({ all: true }), describe({ topics: [`${clean}.dead`] })])
  // The list of all topics leaves out those that the user may not see, which would look as if there were no dead letters.
  if (named.topics[0]?.error?.code === 'TOPIC_AUTHORIZATION_FAILED') checked(named.topics[0])
  return topics
    .filter(({ name }) => name === `${clean}.dead` || (/-[0-9a-f]{8}\.dead$/.test(name) && clean.startsWith(name.slice(0, -14))))
    .map(({ name, partitions }) => ({ name, partitions: [...partitions.keys()] }))
}

const LISTED_MAX = 1000

export async function deadLettersOf(topic: string, group: string, signal: AbortSignal): Promise<readonly DeadLetter[]> {
  const letters: DeadLetter[] = []
  for (const { name, partitions } of await deadTopics(topic, group, signal))
    for (const partition of partitions) {
      const jobs = await peek(group, name, partition, signal)
      for (const { offset, record } of jobs) if (isOf(record, group)) letters.push(letterOf(name, partition, offset, record))
    }
  return letters
}

async function peek(group: string, topic: string, partition: number, signal: AbortSignal): Promise<readonly Json<PeekedJob>[]> {
  const response = await call('Queues', 'peekJobs', { group, topic, partition, maxJobs: LISTED_MAX }, { signal })
  if (response.error?.retriable !== true) return checked(response).jobs
  reportGap(signal, `The dead letters in ${topic}-${partition} are unavailable.`)
  return []
}

function isOf(record: Json<StoredRecord> | undefined, group: string): boolean {
  return headerOf(record?.headers ?? [], 'group') === group
}

function letterOf(topic: string, partition: number, offset: number | string, record: Json<StoredRecord> | undefined): DeadLetter {
  const headers = record?.headers ?? []
  return {
    topic,
    partition,
    offset: numberOf(offset),
    reason: headerOf(headers, 'reason'),
    attempts: Number(headerOf(headers, 'attempts')),
    originPartition: headerOf(headers, 'partition'),
    originOffset: headerOf(headers, 'offset'),
    key: record?.key === undefined ? '' : decoded(record.key),
    writtenMs: numberOf(record?.timestampMs),
    returns: Math.max(0, Number(headerOf(headers, 'count')) - 1),
  }
}

function headerOf(headers: Headers, name: string): string {
  return decoded(headers.find((header) => header.name === PREFIX + name)?.value ?? '')
}

function decoded(base64: string): string {
  return new TextDecoder().decode(bytesFrom(base64))
}

export interface Sorting {
  readonly topic: string
  readonly group: string
  /** Only letters with this reason. */
  readonly reason: string | undefined
  /** False: they are dropped. */
  readonly isReturn: boolean
}

/** A letter that has come back so often is left alone: somebody has to look at it. */
const RETURNS_MAX = 3
const AT_ONCE = 100
const LEASE_MS = 5 * 60_000

/** Sends letters back or drops them, and resolves with how many. Calls `progress` on the way. */
export async function sortOut(sorting: Sorting, progress: (count: number) => void): Promise<number> {
  let count = 0
  for (const { name, partitions } of await deadTopics(sorting.topic, sorting.group))
    for (const partition of partitions) {
      const place = { topic: name, partition, worker: crypto.getRandomValues(new Uint32Array(4)).join('-') }
      count += await sortPartition(sorting, place, (done) => progress(count + done))
    }
  return count
}

interface Place {
  readonly topic: string
  readonly partition: number
  readonly worker: string
}

async function sortPartition(sorting: Sorting, place: Place, progress: (count: number) => void): Promise<number> {
  const seen = new Set<number>()
  /** What is left alone goes back at the end, so that none comes twice. */
  const left: Partial<Json<Settlement>>[] = []
  let settlements: Partial<Json<Settlement>>[] = []
  /** Leased, but not handled yet. After a failure they are returned, so that another attempt need not wait for the lease. */
  let pending: readonly Json<LeasedJob>[] = []
  let count = 0
  try {
    for (;;) {
      const jobs = await work(sorting.group, place, settlements, AT_ONCE)
      settlements = []
      pending = jobs.filter(({ offset }) => !seen.has(numberOf(offset)))
      if (pending.length === 0) return count
      for (const job of pending) {
        const { offset, attempt } = job
        seen.add(numberOf(offset))
        const isDone = isWanted(sorting, job)
        if (isDone && sorting.isReturn) await sendBack(sorting.topic, job)
        if (isDone) count++
        const outcome = isDone ? 'JOB_OUTCOME_DONE' : 'JOB_OUTCOME_RETURN'
        ;(isDone ? settlements : left).push({ offset, attempt, outcome })
        pending = pending.slice(1)
      }
      progress(count)
    }
  } finally {
    const rest = [...settlements, ...left, ...pending.map(({ offset, attempt }) => ({ offset, attempt, outcome: 'JOB_OUTCOME_RETURN' }))]
    while (rest.length > 0) await work(sorting.group, place, rest.splice(0, 1000), 0)
  }
}

async function work(
  group: string,
  { topic, partition, worker }: Place,
  settlements: readonly Partial<Json<Settlement>>[],
  maxJobs: number,
): Promise<readonly Json<LeasedJob>[]> {
  const request = { group, topic, partition, worker, settlements, maxJobs, leaseMs: LEASE_MS, attemptsMax: 1_000_000 }
  return checked(await call('Queues', 'work', request)).jobs
}

function isWanted({ group, reason, isReturn }: Sorting, { record }: Json<LeasedJob>): boolean {
  const headers = record?.headers ?? []
  if (!isOf(record, group) || (reason !== undefined && headerOf(headers, 'reason') !== reason)) return false
  return !isReturn || Number(headerOf(headers, 'count')) <= RETURNS_MAX
}

async function sendBack(topic: string, { record }: Json<LeasedJob>): Promise<void> {
  const kept = (record?.headers ?? []).filter(({ name }) => !name.startsWith(PREFIX) || KEPT.includes(name))
  const headersBase64 = Object.fromEntries(
    [...Map.groupBy(kept, ({ name }) => name)].map(([name, all]) => [name, all.map(({ value }) => value ?? null)]),
  )
  const { key, value } = record ?? {}
  await writeRecords(topic, [
    { ...(key !== undefined && { keyBase64: key }), ...(value === undefined ? { value: null } : { valueBase64: value }), headersBase64 },
  ])
}
