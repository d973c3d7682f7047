/** `POST /transactions`: writes records to any topics and acknowledges jobs, atomically. */
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { RECORD_FIELDS, type RecordInput } from '../../../protocol/json/record-input.ts'
import { authorize } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { workPermissions } from '../../queues/operations/queues.ts'
import { acknowledgeStep, type Receipt } from '../../queues/operations/receipts.ts'
import { type NewRecord, TopicWriter, type WrittenRecord } from '../../records/topic-writer.ts'
import { writeAtomically, writeStep } from '../../transactions/operations/atomic-write.ts'
import { replyError, replyJson } from './exchange.ts'
import { isObject, type ParsedJson, withoutNulls } from './json.ts'
import { parseBody } from './json-body.ts'
import { checkNotInQuery } from './query.ts'
import { decodeReceipts } from './receipts.ts'
import { recordListOf, recordOf } from './record-json.ts'
import { BODY_BYTES_MAX, checkedRecords } from './record-writes.ts'
import type { BodyExchange } from './request-body.ts'
import { RequestEncoding } from './request-encoding.ts'
import { type RequestTrace, requestTraceOf } from './request-trace.ts'
import { count, ENCODE, json, list, object, type Route, ref, TRACE_HEADERS, text, writeResult, WRITE_TOPIC } from './route.ts'

const FIELDS = { records: list(ref('TransactionRecord')), receipts: list(text) }

/** The records of one topic. */
interface TopicRecords {
  readonly topic: string
  readonly writer: TopicWriter
  readonly given: RecordInput[]
  /** The records after encoding and validation. */
  records: readonly NewRecord[]
  /** The index of each record in the request. */
  readonly indexes: number[]
}

export const TRANSACT: Route = {
  method: 'POST',
  path: '/transactions',
  operationId: 'commitTransaction',
  summary: 'Writes records to any topics and acknowledges jobs, atomically. Responds when the transaction has committed.',
  permissions: WRITE_TOPIC,
  query: ENCODE,
  headers: TRACE_HEADERS,
  request: json(object(FIELDS, [])),
  response: json(
    writeResult({
      records: list(object({ topic: text, partition: count, offset: count })),
      settled: count,
    }),
  ),
  handle: transact,
}

async function transact(exchange: BodyExchange, broker: Broker, context: RequestContext): Promise<void> {
  const request = new TransactionRequest(context, broker)
  try {
    const encoding = new RequestEncoding(exchange, broker, context.access)
    await request.read(exchange)
    await request.check(encoding, requestTraceOf(exchange.request))
    replyJson(exchange, 200, { ...(await request.commit()), warning: encoding.warning })
  } catch (caught) {
    const error = TidemarkError.from(caught)
    if (error.code === 'INTERNAL') broker.runtime.log.error('http.failed', { path: exchange.request.url, error })
    replyError(exchange, withOutcome(error, error.outcome ?? 'failed'), request.detailsOf(error))
  }
}

class TransactionRequest {
  readonly #context: RequestContext
  readonly #broker: Broker
  readonly #topics = new Map<string, TopicRecords>()
  #receipts = new Map<Receipt, string>()
  /** The index of the record that has caused each error. */
  readonly #causes = new Map<string, number>()
  readonly #late = new Set<string | undefined>()

  constructor(context: RequestContext, broker: Broker) {
    this.#context = context
    this.#broker = broker
  }

  /** Reads, parses and authorizes the whole request before anything is written. */
  async read(exchange: BodyExchange): Promise<void> {
    checkNotInQuery(exchange.request, RECORD_FIELDS)
    const parsed = await parseBody(exchange, Object.keys(FIELDS), BODY_BYTES_MAX)
    const fields = withoutNulls(parsed.json)
    if (Object.keys(fields).length === 0)
      throw invalidRequest('records or receipts is required, as in {"records": [{"topic": "orders", "value": 1}]}')
    this.#receipts = decodeReceipts(fields.receipts ?? [])
    for (const receipt of this.#receipts.keys()) authorize(this.#context.access, workPermissions(receipt))
    for (const [index, json] of (recordListOf(parsed) ?? []).entries()) {
      try {
        const added = this.#add(index, json)
        if (added !== undefined) await added
      } catch (caught) {
        const error = TidemarkError.from(caught)
        this.#causes.set(error.message, index)
        throw error
      }
    }
  }

  /** Encodes and validates the records. Throws the error of the first invalid one. */
  async check(encoding: RequestEncoding, trace: RequestTrace): Promise<void> {
    const checks = Array.from(this.#topics.values(), async (own) => {
      const { records, refusal } = await checkedRecords(
        { ...own, encoding, trace },
        { records: own.given },
        (at) => `record ${own.indexes[at]}`,
      )
      own.records = records
      return refusal === undefined ? [] : [{ refusal, index: own.indexes[records.length] as number }]
    })
    const [first] = (await Promise.all(checks)).flat().sort((a, b) => a.index - b.index)
    if (first === undefined) return
    this.#causes.set(first.refusal.message, first.index)
    throw first.refusal
  }

  /** Returns the body of the response. */
  async commit(): Promise<object> {
    const [context, broker, receipts] = [this.#context, this.#broker, this.#receipts]
    const written: object[] = []
    if (receipts.size === 0 && this.#topics.size === 0) return { records: written, settled: 0 }
    const byWriter = new Map(Array.from(this.#topics.values(), (topic) => [topic.writer, topic]))
    const onWritten = (writer: TopicWriter, results: readonly WrittenRecord[]): void => {
      const { topic, indexes } = byWriter.get(writer) as TopicRecords
      for (const [at, { partition, offset, error }] of results.entries()) {
        const index = indexes[at] as number
        if (error === undefined) written[index] = { topic, partition, offset }
        else if (!this.#causes.has(error.message)) this.#causes.set(error.message, index)
      }
    }
    // Acknowledge first, so that an expired receipt leaves no aborted records in the topics.
    await writeAtomically(context, broker, [
      acknowledgeStep(context, broker, receipts.keys(), (late) => late.forEach((receipt) => this.#late.add(receipts.get(receipt)))),
      writeStep(broker, new Map(Array.from(byWriter, ([writer, { records }]) => [writer, records])), onWritten),
    ])
    return { records: written, settled: receipts.size }
  }

  /** The fields of an error response that identify the record or the receipts at fault. */
  detailsOf({ message }: TidemarkError): Readonly<Record<string, unknown>> {
    return { index: this.#causes.get(message), ...(this.#late.size > 0 && { late: [...this.#late] }) }
  }

  /** Returns a promise only if metadata must be looked up. This saves large bodies the cost of a promise per record. */
  #add(index: number, parsed: ParsedJson): Promise<void> | undefined {
    const { json } = parsed
    if (!isObject(json) || typeof json.topic !== 'string')
      throw invalidRequest('each record needs a topic, as in {"topic": "orders", "key": "c1", "value": {"total": 9}}')
    const topic = this.#topics.get(json.topic)
    if (topic === undefined) return this.#open(json.topic).then(() => this.#add(index, parsed))
    const record = recordOf(parsed, this.#broker.time)
    if (record.due !== undefined) throw delayedRecordError()
    topic.given.push(record)
    topic.indexes.push(index)
    return undefined
  }

  async #open(topic: string): Promise<void> {
    await this.#broker.time.whenKnown()
    const writer = await TopicWriter.open(this.#context, this.#broker, topic, () => Promise.reject(delayedRecordError()))
    this.#topics.set(topic, { topic, writer, given: [], records: [], indexes: [] })
  }
}

function delayedRecordError(): TidemarkError {
  return invalidRequest('a transaction over HTTP cannot contain delayed records: remove delay and deliverAt')
}
