/** The drivers of the HTTP API, of its streaming forms (NDJSON and server-sent events), and of the SQS API. */
import { once } from 'node:events'
import { type ClientRequest, type IncomingMessage, request } from 'node:http'
import { json, text } from 'node:stream/consumers'
import { type Cell, countValues, DELAY_SECONDS, FILTER, type Interface, inLanes, repeat, times, transactionTopics } from './cell.ts'

const PAGE_RECORDS_MAX = 10_000
const SQS_BATCH_MAX = 10

interface JsonRecord {
  readonly value: { readonly text: string }
  readonly receipt: string
}

/** Uses the keep-alive connections of the default agent. */
async function call<T>(port: number, path: string, body: object, headers: object = { 'content-type': 'application/json' }): Promise<T> {
  const sent = request({ host: '127.0.0.1', port, path, method: 'POST', headers: { ...headers } })
  return (await json(await responseTo(sent.end(JSON.stringify(body))))) as T
}

function post(cell: Cell, path: string, body: object, count = cell.batchSize): Promise<void> {
  return inLanes(cell, () => repeat(cell, () => call(cell.port, path, body).then(() => count)))
}

function recordsOf({ value, batchSize }: Cell, fields: object = {}): object[] {
  return times(batchSize, () => ({ value: value.toString(), ...fields }))
}

/** The API returns a JSON value as an object, which has its size in the field `text`. */
function counterOf(cell: Cell): (records: readonly JsonRecord[]) => number {
  const otherBytes = cell.value.length - (JSON.parse(cell.value.toString()) as JsonRecord['value']).text.length
  return (records) => countValues(cell, records, ({ value }) => otherBytes + value.text.length)
}

async function responseTo(sent: ClientRequest): Promise<IncomingMessage> {
  const [response] = (await once(sent, 'response')) as [IncomingMessage]
  if (response.statusCode !== 200) throw new Error(`${sent.path} returned status ${response.statusCode}: ${await text(response)}`)
  return response
}

function readPages(cell: Cell, query = ''): Promise<void> {
  const count = counterOf(cell)
  let path = `/topics/${cell.topic}/records?limit=${PAGE_RECORDS_MAX}${query}`
  return repeat(cell, async () => {
    const response = await responseTo(request(new URL(path, `http://127.0.0.1:${cell.port}`)).end())
    const page = (await json(response)) as { records: JsonRecord[]; next: string }
    path = page.next
    return count(page.records)
  })
}

export const http: Interface = {
  drivers: {
    write: (cell) => post(cell, `/topics/${cell.topic}/records`, { records: recordsOf(cell) }),
    read: (cell) => readPages(cell),
    filter: (cell) => readPages(cell, `&filter=${FILTER}`),
    add: (cell) => post(cell, `/queues/${cell.topic}/add`, { group: cell.group, jobs: recordsOf(cell) }),
    work(cell) {
      const { port, topic, group, batchSize: max } = cell
      const count = counterOf(cell)
      const step = async (): Promise<number> => {
        const { jobs } = await call<{ jobs: JsonRecord[] }>(port, `/queues/${topic}/receive`, { group, max })
        if (jobs.length > 0) await call(port, `/queues/${topic}/ack`, { receipts: jobs.map(({ receipt }) => receipt) })
        return count(jobs)
      }
      return inLanes(cell, () => repeat(cell, step))
    },
    delay: (cell) => post(cell, `/topics/${cell.topic}/records`, { records: recordsOf(cell, { delay: DELAY_SECONDS * 1000 }) }),
    transaction(cell) {
      const records = transactionTopics(cell).map((topic) => ({ topic, value: cell.value.toString() }))
      return post(cell, '/transactions', { records }, records.length)
    },
  },
}

async function upload(cell: Cell): Promise<void> {
  const lines = Buffer.from(`${JSON.stringify({ value: cell.value.toString() })}\n`.repeat(cell.batchSize))
  const headers = { 'content-type': 'application/x-ndjson' }
  const sent = request(`http://127.0.0.1:${cell.port}/topics/${cell.topic}/records`, { method: 'POST', headers })
  const writing = repeat(cell, () => new Promise((resolve) => sent.write(lines, () => setImmediate(resolve, cell.batchSize))))
  await Promise.all([responseTo(sent).then(json), writing.then(() => sent.end())])
  cell.meter.confirm()
}

async function readEvents(cell: Cell): Promise<void> {
  const count = counterOf(cell)
  const url = `http://127.0.0.1:${cell.port}/topics/${cell.topic}/records?from=earliest`
  const response = await responseTo(request(url, { headers: { accept: 'text/event-stream' } }).end())
  let partial = ''
  for await (const chunk of response.setEncoding('utf8') as AsyncIterable<string>) {
    const lines = (partial + chunk).split('\n')
    partial = lines.pop() ?? ''
    cell.meter.add(count(lines.filter((line) => line.startsWith('data:')).map((line) => JSON.parse(line.slice(5)) as JsonRecord)))
    if (cell.meter.isOver) break
  }
}

export const httpStream: Interface = { onlyMode: { write: 'bulk' }, drivers: { write: upload, read: readEvents } }

interface SqsResponse {
  readonly Messages?: readonly { readonly ReceiptHandle: string; readonly Body: string }[]
}

function callSqs({ port, topic }: Pick<Cell, 'port' | 'topic'>, action: string, fields: object): Promise<SqsResponse> {
  const queue = action === 'CreateQueue' ? { QueueName: topic } : { QueueUrl: `http://127.0.0.1:${port}/000000000000/${topic}` }
  return call(port, '/', { ...queue, ...fields }, { 'content-type': 'application/x-amz-json-1.0', 'x-amz-target': `AmazonSQS.${action}` })
}

/** SQS has small batches, so it needs more connections to have as many messages in flight. */
function sqsShapeOf({ batchSize, lanes }: Cell): { readonly size: number; readonly lanes: number } {
  const size = Math.min(batchSize, SQS_BATCH_MAX)
  return { size, lanes: (lanes * batchSize) / size }
}

function sendMessages(cell: Cell, fields: object = {}): Promise<void> {
  const shape = sqsShapeOf(cell)
  const message = { MessageBody: cell.value.toString(), ...fields }
  const Entries = times(shape.size, (at) => ({ Id: `${at}`, ...message }))
  const send = () => (cell.isBulk ? callSqs(cell, 'SendMessageBatch', { Entries }) : callSqs(cell, 'SendMessage', message))
  return inLanes(shape, () => repeat(cell, () => send().then(() => shape.size)))
}

function receiveMessages(cell: Cell): Promise<void> {
  const shape = sqsShapeOf(cell)
  const step = async (): Promise<number> => {
    const { Messages = [] } = await callSqs(cell, 'ReceiveMessage', { MaxNumberOfMessages: shape.size })
    const Entries = Messages.map(({ ReceiptHandle }, at) => ({ Id: `${at}`, ReceiptHandle }))
    if (Entries.length > 1) await callSqs(cell, 'DeleteMessageBatch', { Entries })
    else if (Entries.length > 0) await callSqs(cell, 'DeleteMessage', { ReceiptHandle: Entries[0]?.ReceiptHandle })
    return countValues(cell, Messages, ({ Body }) => Body.length)
  }
  return inLanes(shape, () => repeat(cell, step))
}

export const sqs: Interface = {
  createTopic: (port, topic) => callSqs({ port, topic }, 'CreateQueue', {}),
  groupOf: (topic) => `sqs.${topic}`,
  drivers: {
    add: (cell) => sendMessages(cell),
    work: receiveMessages,
    delay: (cell) => sendMessages(cell, { DelaySeconds: DELAY_SECONDS }),
  },
}
