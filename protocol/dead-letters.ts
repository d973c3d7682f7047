/** Records that the workers of a group have given up: the topic they are copied to, and what their headers say there. */
import { createHash } from 'node:crypto'
import type { HeaderEntry } from './batch-builder.ts'
import { TOPIC_NAME_MAX_LENGTH } from './names.ts'

/** The headers of a dead letter, all as text. */
export const DEAD_HEADERS = {
  topic: 'tidemark-dead-topic',
  partition: 'tidemark-dead-partition',
  offset: 'tidemark-dead-offset',
  group: 'tidemark-dead-group',
  /** How often it was handed out. */
  attempts: 'tidemark-dead-attempts',
  reason: 'tidemark-dead-reason',
  /** When the record was written, in milliseconds since 1970. */
  timestamp: 'tidemark-dead-timestamp',
  /** How often it was given up, also before it was sent back. */
  count: 'tidemark-dead-count',
  /** `partition-offset` of the record when it was given up for the first time: by this it is known when it has come back. */
  first: 'tidemark-dead-first',
} as const

const OWN: ReadonlySet<string> = new Set(Object.values(DEAD_HEADERS))

/** These go with a record that is sent back to its topic. */
export const KEPT_HEADERS: readonly string[] = [DEAD_HEADERS.count, DEAD_HEADERS.first]

const SUFFIX = '.dead'

/**
 * `<topic>.<group>.dead`. What may not stand in the name of a topic becomes `-`, and what is too long is cut off; then a hash tells groups
 * apart.
 */
export function deadLetterTopic(topic: string, group: string): string {
  const wanted = `${topic}.${group}`
  const clean = wanted.replaceAll(/[^a-zA-Z0-9._-]/g, '-')
  if (clean === wanted && clean.length + SUFFIX.length <= TOPIC_NAME_MAX_LENGTH) return `${clean}${SUFFIX}`
  const hash = createHash('sha256').update(wanted).digest('hex').slice(0, 8)
  return `${clean.slice(0, TOPIC_NAME_MAX_LENGTH - SUFFIX.length - hash.length - 1)}-${hash}${SUFFIX}`
}

/**
 * The topics whose dead-letter topic `name` can be. Topic names and group ids may both contain dots, so `a.b.c.dead` belongs to topic `a`
 * (group `b.c`) as well as to topic `a.b` (group `c`). Empty if `name` is not the name of a dead-letter topic.
 */
export function deadLetterSources(name: string): string[] {
  if (!name.endsWith(SUFFIX) || name.length > TOPIC_NAME_MAX_LENGTH) return []
  const stem = name.slice(0, -SUFFIX.length)
  return [...stem.matchAll(/(?<=.)\.(?=.)/g)].map(({ index }) => stem.slice(0, index))
}

/** If `deadLetterTopic` may have truncated `name`, the part that it kept: any topic whose name starts with it can be the source. */
export function truncatedDeadLetterSource(name: string): string | undefined {
  return name.length === TOPIC_NAME_MAX_LENGTH ? /^(.+)-[0-9a-f]{8}\.dead$/.exec(name)?.[1] : undefined
}

export interface Death {
  readonly topic: string
  readonly partition: number
  readonly offset: number
  readonly group: string
  readonly attempts: number
  readonly reason: string
  readonly timestampMs: number
}

/** The headers of the record, and those of its death instead of earlier ones. */
export function deadHeaders(headers: readonly HeaderEntry[], { timestampMs, ...death }: Death): HeaderEntry[] {
  const before = (key: 'count' | 'first'): string | undefined => headers.find(([name]) => name === DEAD_HEADERS[key])?.[1]?.toString()
  const first = before('first') ?? `${death.partition}-${death.offset}`
  const values = { ...death, timestamp: timestampMs, count: (Number(before('count') ?? 0) || 0) + 1, first }
  const added = Object.entries(DEAD_HEADERS).map(
    ([key, name]): HeaderEntry => [name, Buffer.from(String(values[key as keyof typeof values]))],
  )
  return [...headers.filter(([name]) => !OWN.has(name)), ...added]
}
