/** The long-lived streams and workers that `soak.ts` measures. */
import { once } from 'node:events'
import http from 'node:http'
import type { AddressInfo } from 'node:net'
import { createInterface } from 'node:readline'
import { json } from 'node:stream/consumers'
import kafkajs from 'kafkajs'
import { ClusterClient } from '../../client/cluster-client.ts'
import { Tidemark } from '../../client/connect.ts'
import { createGrpcTransport } from '../../client/transport/grpc-transport.ts'
import { nodeClock, nodeRuntime } from '../../runtime/node.ts'

export interface SoakContext {
  readonly tm: Tidemark
  /** The name of a topic that has one partition, with a replica on every node. */
  readonly topic: string
  /** The addresses of the partition's leader, and of a follower. */
  readonly leader: string
  readonly follower: string
  /** Registers a cleanup function. Cleanup functions run after the measurement, in reverse order. */
  defer(cleanup: () => unknown): void
}

/** Causes one event, and resolves when it has been delivered. */
type Step = () => Promise<unknown>

export interface SoakWorkload {
  readonly name: string
  open(context: SoakContext): Promise<Step>
}

const RECORD = { value: 'x'.repeat(100) }
const SCHEDULE_COUNT = 100

/** Counts delivered events, so that each step of a workload can wait for its event to arrive. */
class Deliveries {
  #count = 0
  #wake = (): void => {}

  readonly add = (): void => {
    this.#count++
    this.#wake()
  }

  async take(): Promise<void> {
    while (this.#count === 0) await new Promise<void>((resolve) => (this.#wake = resolve))
    this.#count--
  }
}

/** Builds a workload in which each step sends a record and waits until the subscriber started by `subscribe` reports its delivery. */
function delivering(subscribe: (context: SoakContext, delivered: () => void) => unknown, options: { readonly delay?: number } = {}) {
  return async (context: SoakContext): Promise<Step> => {
    const deliveries = new Deliveries()
    await subscribe(context, deliveries.add)
    return () => Promise.all([context.tm.producer().send(context.topic, { ...RECORD, ...options }), deliveries.take()])
  }
}

/** Runs a consumer or worker until the measurement is over. Its failure is an unhandled rejection, which ends the benchmark. */
function runUntilDone({ defer }: SoakContext, run: (signal: AbortSignal) => Promise<void>): void {
  const abort = new AbortController()
  const running = run(abort.signal).catch((error: unknown) => {
    if (!abort.signal.aborted) throw error
  })
  defer(() => {
    abort.abort()
    return running
  })
}

function consume(context: SoakContext, delivered: () => void): void {
  runUntilDone(context, (signal) => context.tm.consumer(context.topic, { start: 'earliest' }).run(delivered, { signal }))
}

/** Returns a copy of the context whose client uses gRPC calls instead of direct streams. */
function overGrpc(context: SoakContext): SoakContext {
  const transport = createGrpcTransport(nodeClock, { direct: false })
  const tm = new Tidemark(new ClusterClient({ runtime: nodeRuntime(), transport, bootstrap: [context.leader], requestTimeoutMs: 30_000 }))
  context.defer(() => tm.close())
  return { ...context, tm }
}

/** Sends requests on one kept-alive connection. A request with a body is a POST. */
function httpClient({ defer }: SoakContext, address: string): <Body>(path: string, body?: object) => Promise<Body> {
  const agent = new http.Agent({ keepAlive: true, maxSockets: 1 })
  defer(() => agent.destroy())
  return async <Body>(path: string, body?: object) => {
    const options = { agent, method: body === undefined ? 'GET' : 'POST', headers: { 'content-type': 'application/json' } }
    const request = http.request(`http://${address}${path}`, options).end(body && JSON.stringify(body))
    const [response] = (await once(request, 'response')) as [http.IncomingMessage]
    const result = await json(response)
    if (response.statusCode !== 200) throw new Error(`${path}: ${JSON.stringify(result)}`)
    return result as Body
  }
}

function httpWorkloads(node: 'leader' | 'follower'): SoakWorkload[] {
  const sse = delivering(async (context, delivered) => {
    const url = `http://${context[node]}/topics/${context.topic}/records?from=earliest`
    const request = http.get(url, { agent: false, headers: { accept: 'text/event-stream' } })
    const [response] = (await once(request, 'response')) as [http.IncomingMessage]
    const lines = createInterface(response).on('line', (line) => line.startsWith('data:') && delivered())
    context.defer(() => {
      lines.close()
      response.destroy()
    })
  })
  const longPolls = async (context: SoakContext): Promise<Step> => {
    const [read, write] = [httpClient(context, context[node]), httpClient(context, context[node])]
    const path = `/topics/${context.topic}/records`
    let next = `${path}?wait=30s`
    return async () => {
      const [page] = await Promise.all([read<{ next: string }>(next), write(path, RECORD)])
      next = page.next
    }
  }
  const jobs = async (context: SoakContext): Promise<Step> => {
    const { tm, topic } = context
    const post = httpClient(context, context[node])
    return async () => {
      const received = post<{ jobs: { receipt: string }[] }>(`/queues/${topic}/receive`, { group: topic, wait: '30s' })
      const [{ jobs }] = await Promise.all([received, tm.producer().send(topic, RECORD)])
      await post(`/queues/${topic}/ack`, { receipts: jobs.map(({ receipt }) => receipt) })
    }
  }
  return [
    { name: `SSE at the ${node}`, open: sse },
    { name: `HTTP writes and long polls at the ${node}`, open: longPolls },
    { name: `HTTP queue worker at the ${node}`, open: jobs },
  ]
}

async function upload(context: SoakContext): Promise<Step> {
  const options = { agent: false, method: 'POST', headers: { 'content-type': 'application/x-ndjson' } }
  const request = http.request(`http://${context.follower}/topics/${context.topic}/records`, options)
  request.setNoDelay(true)
  context.defer(async () => ((await once(request.end(), 'response')) as [http.IncomingMessage])[0].resume())
  const deliveries = new Deliveries()
  consume(context, deliveries.add)
  return () => {
    request.write(`${JSON.stringify(RECORD)}\n`)
    return deliveries.take()
  }
}

async function receiveWebhooks({ tm, topic, defer }: SoakContext, delivered: () => void): Promise<void> {
  const server = http.createServer((request, response) => request.resume().once('end', () => response.end(delivered)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  defer(() => server.close().closeAllConnections())
  await tm.admin.push.create(topic, { topic, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`, start: 'earliest' })
  defer(() => tm.admin.push.delete(topic))
}

async function schedules(context: SoakContext): Promise<Step> {
  const { tm, topic, defer } = context
  const deliveries = new Deliveries()
  consume(context, deliveries.add)
  const names = Array.from({ length: SCHEDULE_COUNT }, (_, at) => `${topic}-${at}`)
  for (const name of names) await tm.admin.schedules.create(name, { cron: '* * * * * *', to: topic, ...RECORD })
  defer(() => Promise.all(names.map((name) => tm.admin.schedules.delete(name))))
  return () => deliveries.take()
}

async function kafkaClients({ topic, leader, defer }: SoakContext): Promise<Step> {
  const kafka = new kafkajs.Kafka({ brokers: [leader], logLevel: kafkajs.logLevel.NOTHING })
  const producer = kafka.producer({ idempotent: true, createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 500 })
  const deliveries = new Deliveries()
  defer(() => Promise.all([producer.disconnect(), consumer.disconnect()]))
  await Promise.all([producer.connect(), consumer.connect()])
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async () => deliveries.add() })
  return () => Promise.all([producer.send({ topic, messages: [RECORD] }), deliveries.take()])
}

function consumeInGroup(context: SoakContext, delivered: () => void): void {
  const consumer = context.tm.consumer(context.topic, { group: context.topic, start: 'earliest' })
  runUntilDone(context, (signal) => consumer.run(() => consumer.commit().then(delivered), { signal }))
}

function work(context: SoakContext, delivered: () => void): void {
  runUntilDone(context, (signal) => context.tm.queue(context.topic, { group: context.topic }).work(delivered, { signal }))
}

async function adminCalls({ tm, topic }: SoakContext): Promise<Step> {
  const { signal } = new AbortController()
  return () => tm.admin.describeTopic(topic, { signal })
}

export const SOAK_WORKLOADS: readonly SoakWorkload[] = [
  { name: 'producer, consumer and replication on direct streams', open: delivering(consume) },
  { name: 'producer and consumer on gRPC streams', open: (context) => delivering(consume)(overGrpc(context)) },
  { name: 'group consumer, one commit per record', open: delivering(consumeInGroup) },
  { name: 'queue worker', open: delivering(work) },
  { name: 'admin calls with a long-lived signal', open: adminCalls },
  ...httpWorkloads('leader'),
  ...httpWorkloads('follower'),
  { name: 'NDJSON upload at the follower', open: upload },
  { name: 'webhook delivery', open: delivering(receiveWebhooks) },
  { name: 'delayed records', open: delivering(consume, { delay: 1 }) },
  { name: 'cron schedules', open: schedules },
  { name: 'Kafka producer and group consumer (kafkajs)', open: kafkaClients },
]
