/** Compares the responses of two servers, ignoring values that necessarily differ. */
import { readBatchHeader } from '../../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../../protocol/records/batch-reader.ts'
import { NO_ID } from '../../../../broker/transport/kafka/schema.ts'
import { TIME_MS } from './batches.ts'
import type { Exchange, Side } from './side.ts'

export interface Difference {
  readonly api: string
  readonly versions: readonly number[]
  readonly what: string
  /** Path of the field in the response. */
  readonly field: string
  readonly kafka: string
  readonly ours: string
}

/** Response fields that are not compared, because they depend on the machine, the time or the server's own choice. */
const LEFT_OUT = new Set([
  'throttleTimeMs',
  'host',
  'port',
  'clusterId',
  'logDir',
  'usableBytes',
  'totalBytes',
  'partitionSize',
  'documentation',
])

/** Server-generated ids. Only their presence and their equality with each other are compared. */
const MADE_UP = new Set(['memberId', 'leader', 'topicId', 'producerId', 'sessionId'])

const TIMES = new Set(['timestamp', 'logAppendTimeMs', 'transactionStartTimeMs'])

/** Fields that identify an array element, so that the order of elements is ignored. */
const NAMES = ['name', 'topic', 'topicId', 'groupId', 'resourceName', 'key', 'apiKey', 'partitionIndex', 'partition', 'partitionId']
const MORE_NAMES = ['index', 'batchIndex', 'memberId', 'nodeId', 'brokerId']

/** Normalizes a server's exchanges, so that they can be compared and saved as JSON. */
export function comparable({ exchanges, topicIds }: Side): Exchange[] {
  const ids = [...topicIds].map(([name, id]) => [id, `the id of ${name}`] as const)
  return exchanges.map((exchange) => ({ ...exchange, answer: plain(exchange.answer, new Map<unknown, string>(ids)) }))
}

export function differencesOf(kafka: readonly Exchange[], ours: readonly Exchange[]): Difference[] {
  const found = new Map<string, Difference>()
  for (const [at, exchange] of kafka.entries()) {
    const own = ours[at]
    // The requests no longer correspond, because the scenario was aborted on one of the servers.
    if (own?.what !== exchange.what) break
    for (const leaf of leavesOf(exchange.answer, own.answer)) add(found, exchange, leaf)
  }
  return [...found.values()]
}

type Leaf = Pick<Difference, 'field' | 'kafka' | 'ours'>

function add(found: Map<string, Difference>, { api, version, what }: Exchange, { field, kafka, ours }: Leaf): void {
  const one = { api, what: unnumbered(what), field: unnumbered(field), kafka: unnumbered(kafka), ours: unnumbered(ours) }
  const key = JSON.stringify(one)
  const before = found.get(key)?.versions ?? []
  found.set(key, { ...one, versions: before.includes(version) ? before : [...before, version] })
}

/** Removes the API version from topic and group names, so that a difference is reported once for all versions. */
function unnumbered(text: string): string {
  return text.replaceAll(/([a-z])-\d+\b/g, '$1').replaceAll(/x{20,}/g, 'x…')
}

function plain(value: unknown, ids: Map<unknown, string>, field = ''): unknown {
  if (Buffer.isBuffer(value)) return field === 'records' ? recordsOf(value) : value.toString('hex')
  if (Array.isArray(value)) return value.every((one) => typeof one === 'object') ? byName(value.map((one) => plain(one, ids))) : value
  if (typeof value === 'object' && value !== null)
    return Object.fromEntries(Object.entries(value).flatMap(([name, one]) => (LEFT_OUT.has(name) ? [] : [[name, plain(one, ids, name)]])))
  if (field === 'errorMessage' || field === 'batchIndexErrorMessage') return value === null || value === '' ? null : 'a message'
  if (typeof value === 'number' && TIMES.has(field)) return timeOf(value)
  if (!MADE_UP.has(field) || value === '' || value === -1 || value === 0 || value === NO_ID || value === null) return value
  const known = ids.get(value)
  if (known !== undefined) return known
  const label = `${field === 'leader' ? 'memberId' : field} #${ids.size}`
  ids.set(value, label)
  return label
}

/**
 * Normalizes a timestamp for comparison. A test record's timestamp is shown relative to `TIME_MS`, and one from a server's clock becomes a
 * placeholder.
 */
function timeOf(timeMs: number): string | number {
  const afterMs = timeMs - TIME_MS
  if (timeMs <= 0) return timeMs
  return afterMs >= 0 && afterMs < 1000 ? `the first time + ${afterMs}` : 'a time'
}

function recordsOf(records: Buffer): unknown {
  try {
    return splitBatches(records).map((batch) => {
      const { baseOffset, recordCount, baseTimestamp, maxTimestamp, attributes, baseSequence, leaderEpoch } = readBatchHeader(batch)
      const rest = JSON.stringify({ attributes, baseSequence, leaderEpoch })
      return `${recordCount} from ${baseOffset}, ${timeOf(baseTimestamp)} to ${timeOf(maxTimestamp)}: ${rest}`
    })
  } catch (error) {
    return `${records.length} bytes: ${(error as Error).message}`
  }
}

function byName(elements: readonly unknown[]): unknown {
  const named: Record<string, unknown> = {}
  for (const element of elements) {
    const own = element as Readonly<Record<string, unknown>>
    const name = [...NAMES, ...MORE_NAMES].find((one) => own?.[one] !== undefined && own[one] !== null && own[one] !== '')
    const key = name === undefined ? '' : String(own[name])
    let free = key
    for (let copy = 2; free in named; copy++) free = `${key}#${copy}`
    named[free] = element
  }
  return named
}

const ABSENT = Symbol('absent')

function* leavesOf(kafka: unknown, ours: unknown, path = ''): Generator<Leaf> {
  if (isRecord(kafka) && isRecord(ours)) {
    for (const name of new Set([...Object.keys(kafka), ...Object.keys(ours)]))
      yield* leavesOf(name in kafka ? kafka[name] : ABSENT, name in ours ? ours[name] : ABSENT, path === '' ? name : `${path}.${name}`)
  } else if (textOf(kafka) !== textOf(ours)) yield { field: path, kafka: textOf(kafka), ours: textOf(ours) }
}

function isRecord(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

function textOf(value: unknown): string {
  return value === ABSENT ? '–' : JSON.stringify(value)
}
