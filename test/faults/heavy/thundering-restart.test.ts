/**
 * A node with many partitions is killed, and all of its clients reconnect at once. `TIDEMARK_FAULTS_PARTITIONS` sets the number of
 * partitions.
 */
import { once } from 'node:events'
import { join } from 'node:path'
import net from 'node:net'
import { expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { healthOf, residentBytes, showFigures, usePlace } from '../support.ts'

const PARTITIONS = Number(process.env['TIDEMARK_FAULTS_PARTITIONS'] ?? 5000)
const CLIENTS = 200
/** Timeout for operations that involve all partitions or all clients, on a loaded machine. */
const PATIENCE_MS = 180_000
/**
 * REFUSING_MS is how long the port drops connections before the node restarts. ATTEMPTS_MAX limits the connection attempts per client in
 * that time, which backoff must keep low.
 */
const REFUSING_MS = 3000
const ATTEMPTS_MAX = 30
/** Window for measuring the peak rate of connection attempts. */
const PEAK_MS = 100

const place = usePlace()

/** Produces records sequentially to its own partition, and consumes them. */
class Client {
  readonly tm: Tidemark
  readonly partition: number
  readonly acknowledged: string[] = []
  readonly read: string[] = []

  constructor(tm: Tidemark, partition: number) {
    this.tm = tm
    this.partition = partition
  }

  async work(stop: AbortSignal): Promise<void> {
    const producer = this.tm.producer()
    for (let n = 0; !stop.aborted; n++) {
      await producer.send('many', { value: `${n}`, partition: this.partition })
      this.acknowledged.push(`${n}`)
    }
  }

  async follow(stop: AbortSignal): Promise<void> {
    const consumer = this.tm.consumer('many', { start: 'earliest', partitions: [this.partition], signal: stop })
    await consumer.run(({ value }) => void this.read.push(String(value)))
  }
}

/** Accepts and drops connections on a port for `REFUSING_MS`. Returns the time of each attempt. */
async function refuse(port: number): Promise<number[]> {
  const attempts: number[] = []
  const server = net.createServer((socket) => {
    attempts.push(performance.now())
    socket.on('error', () => {})
    socket.destroy()
  })
  server.listen(port, '127.0.0.1')
  await once(server, 'listening')
  await new Promise((resolve) => setTimeout(resolve, REFUSING_MS))
  server.close()
  await once(server, 'close')
  return attempts
}

function peakOf(attempts: readonly number[]): number {
  return Math.max(...attempts.map((from) => attempts.filter((at) => at >= from && at < from + PEAK_MS).length))
}

it(`E12 after a node with ${PARTITIONS} partitions and ${CLIENTS} clients is killed, all clients reconnect with backoff and resume without loss or duplicates`, async (context) => {
  if (process.platform !== 'linux') return context.skip('reads memory from /proc')
  const node = await place.node(join(await place.directory(), 'data'))
  await node.start()
  const admin = await place.connect(node.address)
  await admin.admin.createTopic('many', { partitions: PARTITIONS })
  // Give every partition data to recover.
  const seeds = admin.producer()
  await Promise.all(Array.from({ length: PARTITIONS - CLIENTS }, (_, at) => seeds.send('many', { value: 'seed', partition: CLIENTS + at })))

  const stop = new AbortController()
  // Use a long timeout, because the clients share one process and each first loads the metadata of every partition.
  const clients = await Promise.all(
    Array.from(
      { length: CLIENTS },
      async (_, at) => new Client(await place.connect(node.address, { requestTimeout: `${PATIENCE_MS}ms` }), at),
    ),
  )
  const working = clients.map((client) => client.work(stop.signal))
  const reading = clients.map((client) => client.follow(stop.signal))
  /**
   * Waits until every client satisfies `isThere`. On a timeout, the error lists the clients that do not, with their acknowledged and read
   * counts.
   */
  const everyone = (isThere: (client: Client) => boolean): Promise<void> =>
    expect
      .poll(
        () =>
          clients
            .filter((client) => !isThere(client))
            .map(({ partition, acknowledged, read }) => [partition, acknowledged.length, read.length]),
        {
          timeout: 240_000,
        },
      )
      .toEqual([])
  await everyone(({ read }) => read.length >= 3)

  await node.stop('SIGKILL')
  const before = new Map(clients.map((client) => [client, client.acknowledged.length]))
  const attempts = await refuse(node.port)
  const startedMs = performance.now()
  node.launch()
  await node.untilReady(PATIENCE_MS)
  const readyMs = performance.now() - startedMs
  // Require progress beyond the records that were in flight at the kill.
  await everyone((client) => client.read.length > (before.get(client) ?? 0) + 2)
  const onAgainMs = performance.now() - startedMs
  expect(await healthOf(node.address)).toMatchObject({ status: 'healthy', partitionCount: PARTITIONS })

  stop.abort()
  await Promise.all([...working, ...reading])
  for (const { tm, partition, acknowledged } of clients) {
    const stored = await Array.fromAsync(tm.consumer('many', { start: 'earliest', end: 'now', partitions: [partition] }))
    expect(stored.map(({ value }) => String(value))).toEqual(acknowledged)
  }
  const kept = await Array.fromAsync(admin.consumer('many', { start: 'earliest', end: 'now' }))
  expect(kept.filter(({ value }) => String(value) === 'seed')).toHaveLength(PARTITIONS - CLIENTS)

  // Exponential backoff with jitter bounds the number of attempts.
  expect(attempts.length).toBeLessThan(CLIENTS * ATTEMPTS_MAX)
  const seconds = (ms: number): string => (ms / 1000).toFixed(1)
  showFigures(
    context,
    `ready in ${seconds(readyMs)} s, all on in ${seconds(onAgainMs)} s; ${attempts.length} attempts in ${seconds(REFUSING_MS)} s, at most ${peakOf(attempts)} in ${PEAK_MS} ms; ${Math.round(residentBytes(node.pid).peak / 1024 / 1024)} MiB`,
  )
}, 600_000)
