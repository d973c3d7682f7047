/** Adds the rows of an outbox to a transaction. Any program may have written them. */
import { TidemarkError } from '../../protocol/errors.ts'
import { expiryOf } from '../../protocol/jobs/job-options.ts'
import { type Duration, parseDuration } from '../../protocol/text/units.ts'
import { workflowOfTopic } from '../../protocol/workflows/runs.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { argumentError, isObject } from '../arguments.ts'
import type { Tidemark } from '../connect.ts'
import { checkKnown } from '../known-options.ts'
import { ADDED_AT } from '../queue/job-adder.ts'
import type { Queue } from '../queue/queue.ts'
import { decodeText } from '../text.ts'
import type { Transaction } from '../transactions/types.ts'
import { JSON_CODEC, workflow } from '../workflow/definition.ts'
import type { Row } from './table.ts'

type Options = Record<string, unknown>

/** The maximum number of queues and workflows that stay open. */
const OPEN_MAX = 1000

export class Publisher {
  readonly #tm: Tidemark
  readonly #open = new Map<string, unknown>()

  constructor(tm: Tidemark) {
    this.#tm = tm
  }

  /** Throws for an invalid row. Other errors fail the transaction. */
  add(tx: Transaction, row: Row, nowMs: number): void {
    const { kind, topic, key, value } = row
    const options = optionsOf(row)
    const timestamp = nowMs - row.ageMs
    if (kind === 'record') return void tx.send(topic, { timestamp, ...recordOptions(options, row, nowMs), key, value })
    if (kind === 'start' || kind === 'signal') return this.#addToRun(tx, row, options)
    if (kind !== 'job') throw argumentError('its kind', kind, 'record, job, start or signal')
    const { group, ...rest } = recordOptions(options, row, nowMs)
    if (typeof group !== 'string') throw argumentError('the option group', group, 'the name of a group')
    const queue = this.#opened([topic, group], () => this.#tm.queue(topic, { group }) as Queue<Buffer, Buffer>)
    // Jobs are duplicates only if they were written at about the same time.
    void tx.add(queue, value, { ...rest, key, ...(rest['dedupe'] !== undefined && { [ADDED_AT]: timestamp }) })
  }

  #addToRun(tx: Transaction, { kind, topic, key, value }: Row, options: Options): void {
    const name = workflowOfTopic(topic)
    if (name === undefined) throw argumentError('its topic', topic, 'workflow.NAME')
    checkKnown(options, kind === 'start' ? { version: true } : { version: true, event: true, dedupe: true, start: true }, `a ${kind}`)
    const { version, event = 'none', dedupe, start } = options as { version?: number; event?: string; dedupe?: string; start?: Options }
    // Without a version, the row is treated like a request over HTTP.
    const flow = this.#opened([topic, version, event], () =>
      this.#tm.workflow(
        (version === undefined ? name : workflow(name, { input: 'bytes', events: { [event]: 'bytes' }, version })) as string,
      ),
    )
    const valueOf = (bytes: Buffer | null): unknown =>
      bytes === null ? undefined : version === undefined ? JSON_CODEC.decode(bytes) : bytes
    const id = key === null ? undefined : decodeText(key)
    if (kind === 'start') return void tx.start(flow, valueOf(value), id === undefined ? {} : { id })
    const first = start && { start: { input: valueOf(bytesOf(start['input'] ?? null)) } }
    void tx.signal(flow, id as string, options['event'] as string, valueOf(value), { ...first, ...(dedupe !== undefined && { dedupe }) })
  }

  #opened<Target>(parts: readonly unknown[], open: () => Target): Target {
    if (this.#open.size >= OPEN_MAX) this.#open.clear()
    return this.#open.getOrInsertComputed(JSON.stringify(parts), open) as Target
  }
}

function optionsOf({ options }: Row): Options {
  let parsed: unknown
  try {
    parsed = options === null ? {} : JSON.parse(options)
  } catch (error) {
    throw new TidemarkError('USAGE', `its options are not JSON: ${thrownMessage(error)}`)
  }
  if (!isObject(parsed) || Array.isArray(parsed)) throw argumentError('its options', parsed, 'a JSON object')
  return parsed
}

/** Decodes the headers, and makes durations count from the row's creation. */
function recordOptions(given: Options, { options, ageMs }: Row, nowMs: number): Options {
  if (options === null) return given
  const { headers, delay, expires, ...rest } = given
  const pairs = Array.isArray(headers) ? (headers as [string, unknown][]) : Object.entries(headers ?? {})
  const delayMs = delay === undefined ? 0 : parseDuration(delay as Duration, 'delay') - ageMs
  return {
    ...rest,
    ...(pairs.length > 0 && { headers: pairs.map(([name, value]) => [name, bytesOf(value)]) }),
    ...(delayMs > 0 && { delay: delayMs }),
    // A job that is already too late is still added, so that it ends like any other expired job.
    ...(expires !== undefined && { expires: Math.max(1, expiryOf(expires as Duration, nowMs - ageMs) - nowMs) }),
  }
}

function bytesOf(text: unknown): Buffer | null {
  if (text === null || typeof text === 'string') return text === null ? null : Buffer.from(text)
  if (isObject(text) && typeof text['base64'] === 'string') return Buffer.from(text['base64'], 'base64')
  throw argumentError('a value in its options', text, 'a string, or { "base64": … }')
}
