/** `POST /topics/NAME/records`: writes the records of a JSON body or an NDJSON upload. */
import { type Outcome, TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { RECORD_FIELDS, type RecordInput } from '../../../protocol/json/record-input.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { ClusterTime } from '../../membership/cluster-time.ts'
import { openWriter } from '../../records/operations/open-writer.ts'
import type { NewRecord, TopicWriter, WrittenRecord } from '../../records/topic-writer.ts'
import { replyError, replyJson } from './exchange.ts'
import { type ParsedJson, parseJsonWithSource } from './json.ts'
import { interruptionOf, runLongRequest } from './long-request.ts'
import { checkNotInQuery } from './query.ts'
import { recordListOf, recordOf } from './record-json.ts'
import { type BodyExchange, contentType, type LineLimits, unsupportedContentType } from './request-body.ts'
import { RequestEncoding, withCause } from './request-encoding.ts'
import { type RequestTrace, requestTraceOf, withRequestTrace } from './request-trace.ts'
import { errorBody } from './status.ts'
import { count, described, ENCODE, json, list, object, type Route, ref, TRACE_HEADERS, text, writeResult, WRITE_TOPIC } from './route.ts'

/** The limit for a JSON body, and for each line of an NDJSON upload. */
export const BODY_BYTES_MAX = 16 * 1024 * 1024

/**
 * How long an NDJSON upload retries a failed write. It is longer than a failover takes, because an upload may send faster than the cluster
 * or its quota allows.
 */
const UPLOAD_RETRY_MS = 60_000

/**
 * An NDJSON upload has no total size limit, so its compression ratio is limited: a small request must not cause unbounded work. Real data
 * rarely compresses beyond 20 to 1.
 */
const UPLOAD_LIMITS: LineLimits = { lineBytesMax: BODY_BYTES_MAX, compressedRatioMax: 200 }

const NDJSON = /^application\/(x-ndjson|ndjson|jsonl|jsonlines|x-jsonlines)$/

/** A topic that a request writes to. */
export interface WriteTarget {
  readonly topic: string
  readonly writer: TopicWriter
  readonly encoding: RequestEncoding
  readonly trace: RequestTrace
}

/** The valid records: all of them, or those before the first invalid one. */
interface ValidRecords<Item> {
  readonly records: readonly Item[]
  readonly refusal?: TidemarkError | undefined
}

export const WRITE_RECORDS: Route = {
  method: 'POST',
  path: '/topics/{topic}/records',
  operationId: 'writeRecords',
  summary: 'Writes one record, a list of records, or an NDJSON stream of records. Responds when they are durable.',
  permissions: WRITE_TOPIC,
  query: ENCODE,
  headers: { 'if-match': described(text, 'Writes only if this is the end offset of the partition.'), ...TRACE_HEADERS },
  request: {
    'application/json': { anyOf: [object({ records: list(ref('NewRecord')) }), ref('NewRecord')] },
    'application/x-ndjson': ref('NewRecord'),
  },
  response: json({
    anyOf: [
      writeResult({ records: list(ref('WrittenRecord')) }),
      ref('WrittenRecord'),
      writeResult({
        written: count,
        partitions: list(
          object({
            partition: count,
            records: count,
            firstOffset: count,
            lastOffset: count,
          }),
        ),
      }),
    ],
  }),
  handle: writeRecords,
}

async function writeRecords(exchange: BodyExchange, broker: Broker, context: RequestContext, topic: string): Promise<void> {
  checkNotInQuery(exchange.request, RECORD_FIELDS)
  const { request } = exchange
  const type = contentType(request)
  if (type !== 'application/json' && !NDJSON.test(type)) throw unsupportedContentType(request, 'application/json or application/x-ndjson')
  const open = async (caller: RequestContext): Promise<WriteTarget> => ({
    topic,
    encoding: new RequestEncoding(exchange, broker, caller.access),
    writer: await openWriter(caller, broker, topic),
    trace: requestTraceOf(request),
  })
  const expectedOffset = expectedOffsetOf(request.headers['if-match'])
  if (type === 'application/json') await writeBody(exchange, broker, await open(context), expectedOffset)
  else if (expectedOffset !== undefined)
    throw invalidRequest('if-match requires application/json, because NDJSON lines are written as they arrive')
  else
    await runLongRequest(broker, context, [['write', 'topic', topic]], async (caller) =>
      writeLines(exchange, broker, await open(caller), caller.signal),
    )
}

/** Writes the records of a JSON body and responds. All records are validated before any is written. */
async function writeBody(exchange: BodyExchange, broker: Broker, target: WriteTarget, expectedOffset: number | undefined): Promise<void> {
  const { records, isOne, refusal } = await readRecords(exchange, broker, target)
  if (refusal !== undefined) {
    replyError(exchange, refusal, { ...(!isOne && { index: records.length }), written: 0 })
    return
  }
  const results = await target.writer.write(records, { retryMs: broker.router.failoverMs, expectedOffset })
  replyWritten(exchange, results, isOne ? undefined : 'records', target.encoding, ({ partition, offset, deliverAtMs }) =>
    deliverAtMs === undefined ? { partition, offset } : { deliverAt: deliverAtMs },
  )
}

/** Responds with the results of a write. `listName` is the field that lists them, or undefined if the request had a single record. */
export function replyWritten(
  exchange: BodyExchange,
  results: readonly WrittenRecord[],
  listName: string | undefined,
  { warning }: RequestEncoding,
  successOf: (written: WrittenRecord, index: number) => object,
): void {
  const { index, error } = reportedFailure(results) ?? {}
  const entries = results.map((one, at) => (one.error ? { partition: one.partition, error: errorBody(one.error) } : successOf(one, at)))
  const isOne = listName === undefined
  const body = isOne ? { ...entries[0], warning } : { [listName]: entries, warning }
  if (error === undefined) replyJson(exchange, 200, body)
  else if (isOne) replyError(exchange, error, error.outcome === 'indeterminate' ? { warning } : { written: 0, warning })
  else replyError(exchange, error, { index, written: countOf(results), ...body })
}

interface BodyRecords extends ValidRecords<NewRecord> {
  /** The body is a single record, not a list. */
  readonly isOne: boolean
}

/**
 * Reads and validates the records of a JSON body. This is a separate function, so that the body and its parsed JSON can be
 * garbage-collected while the records are being written.
 */
async function readRecords({ body }: BodyExchange, { time }: Broker, target: WriteTarget): Promise<BodyRecords> {
  const parsed = parseJsonWithSource(await body.read(BODY_BYTES_MAX))
  const list = recordListOf(parsed)
  const given = parseEach(list ?? [parsed], (json) => recordOf(json, time))
  return { ...(await checkedRecords(target, given, (index) => `record ${index}`)), isOne: list === undefined }
}

/**
 * Selects the failure to report: that of the first record that may have been written despite its error, or else that of the first record
 * that failed.
 */
function reportedFailure(results: readonly WrittenRecord[]): { readonly index: number; readonly error: TidemarkError } | undefined {
  const failures = results.flatMap(({ error }, index) => (error === undefined ? [] : [{ index, error }]))
  return failures.find(({ error }) => error.outcome === 'indeterminate') ?? failures[0]
}

function countOf(results: readonly WrittenRecord[]): number {
  return results.filter(({ error }) => error === undefined).length
}

function parseEach<Item>(items: readonly Item[], parse: (item: Item) => RecordInput): ValidRecords<RecordInput> {
  const records: RecordInput[] = []
  try {
    for (const item of items) records.push(parse(item))
    return { records }
  } catch (error) {
    return { records, refusal: TidemarkError.from(error) }
  }
}

/** Encodes parsed records, and validates them against the settings of their topic. `nameOf` identifies a record in a warning. */
export async function checkedRecords(
  { topic, writer, encoding, trace }: WriteTarget,
  given: ValidRecords<RecordInput>,
  nameOf: (index: number) => string,
): Promise<ValidRecords<NewRecord>> {
  const records: NewRecord[] = []
  try {
    const encoded = await encoding.encode(topic, given.records, nameOf)
    for (const one of encoded.records) {
      const record = withRequestTrace(one, trace, writer)
      let refusal = writer.refusalOf(record)
      if (refusal?.code === 'UNKNOWN_PARTITION' || writer.requiresSchema) refusal = await writer.confirmedRefusalOf(record)
      if (refusal !== undefined) return { records, refusal: writer.requiresSchema ? withCause(refusal, encoded, records.length) : refusal }
      records.push(record)
    }
    return { records, refusal: encoded.refusal ?? given.refusal }
  } catch (error) {
    return { records, refusal: TidemarkError.from(error) }
  }
}

/** The records that an upload has written to one partition. */
interface Span {
  readonly partition: number
  records: number
  readonly firstOffset: number
  lastOffset: number
}

/** Writes lines as they arrive, and stops at the first invalid line. The lines before it are written, and the rest are not. */
async function writeLines(exchange: BodyExchange, broker: Broker, target: WriteTarget, signal: AbortSignal): Promise<void> {
  const progress = new UploadProgress(target.encoding)
  /** The number of the last line that has been processed. */
  let line = 0
  try {
    for await (const lines of exchange.body.lines(UPLOAD_LIMITS, signal)) {
      const texts = splitLines(lines)
      const lineNumbers = texts.map((text, at) => (isBlank(text) ? 0 : line + at + 1)).filter((number) => number > 0)
      const given = parseEach(lineNumbers, (number) => parseLine(texts[number - line - 1] as Buffer, broker.time))
      const { records, refusal: invalid } = await checkedRecords(target, given, (index) => `line ${lineNumbers[index]}`)
      const results = await target.writer.write(records, { retryMs: UPLOAD_RETRY_MS, waitsForBacklog: true })
      line = lineNumbers[records.length] ?? line + texts.length
      progress.add(results)
      const failure = reportedFailure(results)
      if (failure !== undefined) {
        const linesWith = (outcome: Outcome): number[] => lineNumbers.filter((_, at) => results[at]?.error?.outcome === outcome)
        const lists = { notWritten: linesWith('failed'), indeterminate: linesWith('indeterminate'), lastLine: line }
        const first = lineNumbers[results.findIndex(({ error }) => error !== undefined)]
        replyError(exchange, withInterruptionReason(failure.error, signal), { line: first, ...lists, ...progress.summary })
        return
      }
      if (invalid !== undefined) {
        replyError(exchange, invalid, { line, ...progress.summary })
        return
      }
    }
    replyJson(exchange, 200, progress.summary)
  } catch (error) {
    replyError(exchange, withInterruptionReason(TidemarkError.from(error), signal), { line: line + 1, ...progress.summary })
  }
}

/** Replaces `CANCELLED` with the reason why the node interrupted the upload. */
function withInterruptionReason(error: TidemarkError, signal: AbortSignal): TidemarkError {
  const reason = error.code === 'CANCELLED' ? interruptionOf(signal) : undefined
  return reason === undefined ? error : withOutcome(reason, error.outcome ?? 'failed')
}

/** The records of an upload that are known to be written. */
class UploadProgress {
  readonly #spans = new Map<number, Span>()
  readonly #encoding: RequestEncoding
  #written = 0

  constructor(encoding: RequestEncoding) {
    this.#encoding = encoding
  }

  get summary(): object {
    return {
      written: this.#written,
      partitions: [...this.#spans.values()].sort((a, b) => a.partition - b.partition),
      warning: this.#encoding.warning,
    }
  }

  add(results: readonly WrittenRecord[]): void {
    for (const { partition, offset, error } of results) {
      if (error !== undefined) continue
      this.#written++
      if (offset === undefined || partition === undefined) continue
      const span = this.#spans.get(partition)
      if (span === undefined) this.#spans.set(partition, { partition, records: 1, firstOffset: offset, lastOffset: offset })
      else Object.assign(span, { records: span.records + 1, lastOffset: offset })
    }
  }
}

function parseLine(text: Buffer, time: ClusterTime): RecordInput {
  let json: ParsedJson
  try {
    json = parseJsonWithSource(text)
  } catch (caught) {
    const error = TidemarkError.from(caught)
    if (error.code !== 'INVALID_REQUEST' || !text.includes(0x0d)) throw error
    throw invalidRequest(`${error.message}; the line contains a carriage return, but NDJSON lines must end with LF or CRLF`)
  }
  return recordOf(json, time)
}

/** Whether a line has only whitespace, optionally after a byte order mark. */
function isBlank(line: Buffer): boolean {
  const hasMark = line[0] === 0xef && line[1] === 0xbb && line[2] === 0xbf
  return line.every((byte, at) => byte === 0x20 || byte === 0x09 || byte === 0x0d || (hasMark && at < 3))
}

function splitLines(text: Buffer): Buffer[] {
  const lines: Buffer[] = []
  for (let at = 0; at <= text.length;) {
    const end = text.indexOf(0x0a, at)
    const line = text.subarray(at, end < 0 ? text.length : end)
    lines.push(line.at(-1) === 0x0d ? line.subarray(0, -1) : line)
    at = end < 0 ? text.length + 1 : end + 1
  }
  return lines
}

function expectedOffsetOf(header: string | undefined): number | undefined {
  if (header === undefined) return undefined
  const digits = /^"?(\d{1,15})"?$/.exec(header)?.[1]
  if (digits === undefined) throw invalidRequest(`if-match is ${JSON.stringify(header)}, expected the offset at which the partition ends`)
  return Number(digits)
}
