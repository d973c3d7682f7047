/**
 * Compares the effects of each operation. RabbitMQ is observed until it is stable, and tidemark until it matches, so a slow machine causes
 * no differences. An extra delivery that arrives late is reported at a later operation.
 */
import { createHash } from 'node:crypto'
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { Run } from './run.ts'
import type { Operation } from './sequences.ts'

const CACHE = join(tmpdir(), 'tidemark-amqp-results')
/** The files that invalidate the cache when they change. */
const SOURCES = ['run.ts', '../../../.ci/install-rabbitmq'].map((file) => readFileSync(join(import.meta.dirname, file), 'utf8'))
const STABLE_OBSERVATIONS = 3
const SHRINKING_TIMEOUT_MS = 300

export interface Servers {
  /** Starts RabbitMQ on the first call, and resolves with its URL. */
  rabbitMq(): Promise<string>
  readonly tidemark: readonly string[]
}

interface Effects {
  readonly lines: readonly string[]
  readonly errors: readonly string[]
}

export interface Difference {
  /** The last operation has different effects. */
  readonly operations: readonly Operation[]
  readonly expected: Effects
  readonly actual: Effects
}

/** Returns the first difference that lasts for `timeoutMs`. */
export async function compare(servers: Servers, operations: readonly Operation[], timeoutMs: number): Promise<Difference | undefined> {
  const reference = await referenceOf(servers, operations)
  const run = new Run(servers.tidemark)
  try {
    for (const [at, expected] of reference.entries()) {
      await run.execute(operations[at] as Operation)
      for (let waitedMs = 0; ; waitedMs += await pause(waitedMs)) {
        const lines = await run.observe()
        if (isDeepStrictEqual(lines, expected.lines)) break
        if (waitedMs >= timeoutMs) return { operations: operations.slice(0, at + 1), expected, actual: { lines, errors: run.errors } }
      }
    }
    return undefined
  } finally {
    await run.close()
  }
}

/** Removes operations as long as the last one still has different effects. */
export async function shrink(servers: Servers, difference: Difference): Promise<Difference> {
  let smallest = difference
  for (const size of [8, 3, 1])
    for (let at = smallest.operations.length - 1 - size; at >= 0; at -= size) {
      const operations = smallest.operations.toSpliced(at, size)
      const found = await compare(servers, operations, SHRINKING_TIMEOUT_MS)
      if (found?.operations.length === operations.length) smallest = found
    }
  return smallest
}

export function describe({ operations, expected, actual }: Difference): string {
  const only = (name: string, own: Effects, other: Effects): string[] =>
    [...own.lines.filter((line) => !other.lines.includes(line)), ...own.errors].map((line) => `  ${name}: ${line}`)
  const steps = operations.map(
    ({ connection, queue, op, ...rest }, at) => `    ${at + 1}. ${connection}/${queue} ${op} ${JSON.stringify(rest)}`,
  )
  return [...only('RabbitMQ', expected, actual), ...only('tidemark', actual, expected), ...steps].join('\n').replaceAll('"', '')
}

async function referenceOf(servers: Servers, operations: readonly Operation[]): Promise<Effects[]> {
  const file = join(
    CACHE,
    createHash('sha256')
      .update(JSON.stringify([SOURCES, operations]))
      .digest('hex'),
  )
  if (existsSync(file)) return JSON.parse(readFileSync(file, 'utf8')) as Effects[]
  const run = new Run([await servers.rabbitMq()])
  const effects: Effects[] = []
  for (const operation of operations) {
    await run.execute(operation)
    effects.push({ lines: await observeUntilStable(run), errors: run.errors })
  }
  await run.close()
  mkdirSync(CACHE, { recursive: true })
  writeFileSync(`${file}.${process.pid}`, JSON.stringify(effects))
  renameSync(`${file}.${process.pid}`, file)
  return effects
}

async function observeUntilStable(run: Run): Promise<string[]> {
  let last: string[] = []
  for (let count = 0; count < STABLE_OBSERVATIONS; count++) {
    const lines = await run.observe()
    if (run.isExpiring) await delay(10)
    if (run.isExpiring || !isDeepStrictEqual(lines, last)) count = 0
    last = lines
  }
  return last
}

function pause(waitedMs: number): Promise<number> {
  const pauseMs = 2 + waitedMs / 2
  return delay(pauseMs, pauseMs)
}
