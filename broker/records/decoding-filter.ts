/**
 * A filter as a node evaluates it: conditions on fields also apply to values that are framed with a schema id. Only those values need
 * asynchronous work, so callers write `filter.test(record) ?? (await filter.decide(record, batch))`.
 */
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { Filter, MALFORMED, type Verdict } from '../../protocol/records/filter.ts'
import { type Frame, SCHEMA_ID_HEADERS } from '../../schemas/framing.ts'
import type { Access } from '../access/access.ts'
import { type FrameDecoder, frameIn } from './framed-records.ts'

/** A route, queue or webhook has other work to do while the registry is slow. */
const BACKGROUND_WAIT_MS = 500

const BYPASS = 'exclude the record with a condition on its key or a header, or move the position past it'
const REMEDIES: Partial<Record<ErrorCode, string>> = {
  UNKNOWN_SCHEMA: `import the schema with its id, ${BYPASS}`,
  REGISTRY_UNAVAILABLE: 'restore access to the registry',
  SUBJECT_AUTHORIZATION_FAILED: 'grant that permission',
  INVALID_SCHEMA: BYPASS,
  SERIALIZATION_FAILED: `${BYPASS}; a read over HTTP also accepts skipMalformed=true`,
  LIMIT_EXCEEDED: BYPASS,
}

export type DecodingFilterDeps = { readonly decoder: FrameDecoder }

export interface DecodingFilterOptions {
  /** The permissions with which schemas are read. */
  readonly access: Access
  /** See `DecodeOptions`. */
  readonly waitMs?: number
  /** Whether a malformed value does not match, instead of being an error. */
  readonly skipsMalformed?: boolean
  /** Called for a record that is rejected because its value has no fields. */
  readonly onUndecodable?: () => void
}

type Content = Pick<RecordView, 'key' | 'value' | 'headers' | 'offset'>

export class DecodingFilter {
  readonly conditions: readonly string[]
  readonly #node: DecodingFilterDeps
  readonly #options: DecodingFilterOptions
  readonly #filter: Filter
  /** The conditions that need no schema. A record that fails them never blocks. */
  readonly #withoutFields: Filter
  /** The verdicts on records that were decoded ahead. A queue takes only a few records of a batch in each round. */
  readonly #verdicts = new WeakMap<Content, Verdict>()

  constructor(node: DecodingFilterDeps, conditions: readonly string[], options: DecodingFilterOptions) {
    this.conditions = conditions
    this.#node = node
    this.#options = options
    this.#filter = new Filter(conditions)
    this.#withoutFields = this.#filter.withoutFields()
  }

  get isEmpty(): boolean {
    return this.#filter.isEmpty
  }

  /** Whether the record matches. Undefined if it must be decoded first. See `isMalformed` for the error. */
  test(record: Content): boolean | TidemarkError | undefined {
    const verdict = this.#frameOf(record) === undefined ? this.#filter.evaluate(record) : this.#verdicts.get(record)
    if (typeof verdict !== 'string') return verdict
    if (verdict === 'malformed' && this.#options.skipsMalformed !== true)
      return cannotDecode(record, { code: 'SERIALIZATION_FAILED', message: MALFORMED })
    this.#options.onUndecodable?.()
    return false
  }

  /**
   * Decodes the record and those after it in `batch`, and returns whether it matches. Never rejects. If it returns an error, the caller must
   * stop before the record, or dead-letter it if it `isMalformed`.
   */
  async decide(record: Content, batch: readonly Content[]): Promise<boolean | TidemarkError> {
    const error = await this.#decode(batch.slice(batch.indexOf(record))).catch((caught: unknown) => TidemarkError.from(caught))
    return this.test(record) ?? cannotDecode(record, error ?? new TidemarkError('REGISTRY_UNAVAILABLE'))
  }

  /** Stores verdicts up to the first record that cannot be decided now, and returns the error of that record. */
  async #decode(records: readonly Content[]): Promise<TidemarkError | undefined> {
    const { access, waitMs = BACKGROUND_WAIT_MS } = this.#options
    const all = records.map((record) => this.#frameOf(record))
    const framed = records.filter((_, at) => all[at] !== undefined)
    const frames = all.filter((frame) => frame !== undefined)
    let at = 0
    for await (const decoded of this.#node.decoder.decode(frames, { access, waitMs })) {
      if ('error' in decoded && decoded.error.code !== 'SERIALIZATION_FAILED') return decoded.error
      const record = framed[at++] as Content
      const verdict = this.#filter.evaluate(record, 'json' in decoded ? decoded.json : undefined)
      this.#verdicts.set(record, verdict === 'text' && 'error' in decoded ? 'malformed' : verdict)
    }
    return undefined
  }

  /** The frame of the value, if the verdict depends on decoding it. */
  #frameOf(record: Content): Frame | undefined {
    if (!this.#filter.needsFields || (record.value?.[0] !== 0 && !record.headers.some(namesSchema))) return undefined
    const frame = frameIn(record, 'value')
    return frame !== undefined && this.#withoutFields.matches(record) ? frame : undefined
  }
}

function cannotDecode({ offset }: Content, { code, message }: Pick<TidemarkError, 'code' | 'message'>): TidemarkError {
  const remedy = code in REMEDIES ? `; to continue, ${REMEDIES[code]}` : ''
  return new TidemarkError(code, `the filter cannot decode the record at offset ${offset}: ${message}${remedy}`)
}

/** Whether the error of a filter is caused by the value itself, so that waiting does not help. */
export function isMalformed({ code }: TidemarkError): boolean {
  return code === 'SERIALIZATION_FAILED'
}

/** The reason in the dead letter of such a record. */
export const MALFORMED_REASON: string = `the filter cannot decode the record: ${MALFORMED}`

function namesSchema(header: Content['headers'][number]): boolean {
  return header[0] === SCHEMA_ID_HEADERS.value
}

export function inPartition(name: string, { code, message }: TidemarkError): TidemarkError {
  return new TidemarkError(code, `in ${name}, ${message}`)
}
