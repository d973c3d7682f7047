/** The clients of `degraded.ts`. They write to every partition at a fixed rate, without waiting for acknowledgements. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { connect, Tidemark } from '../../../client/index.ts'
import { JavaProgram } from './kafka.ts'
import { untilReady } from './tidemark.ts'

const PARTITIONS = 12
const WRITE_INTERVAL_MS = 50
const RECORD_BYTES = 1024
const JOB_PARTITIONS = 3
const JOB_INTERVAL_MS = 200
/** There are several queues, so that every node is the coordinator of one. */
const QUEUES = 9

/** A write until its acknowledgement, or a job until its handler starts. The times are those of `nowMs`. */
export interface Sample {
  /** For jobs, the partitions of all queues are numbered consecutively. */
  readonly partition: number
  readonly startMs: number
  /** Null while the operation is pending, and after it has failed. */
  endMs: number | null
}

export interface Workload {
  /** Whether Kafka fsyncs each write. tidemark does so by default. */
  readonly fsyncs: boolean
  /** Whether tidemark also runs queue workers. */
  readonly hasJobs: boolean
}

export interface SteadyClient {
  activeController(): Promise<number>
  /** The leader of each partition. */
  leaders(): Promise<number[]>
  samples(): Promise<{ readonly writes: readonly Sample[]; readonly jobs: readonly Sample[] }>
  close(): void
}

/** The machine's monotonic clock, which Java's `System.nanoTime` reads too. */
export function nowMs(): number {
  return Number(process.hrtime.bigint()) / 1e6
}

export async function startKafkaClient(ports: readonly number[], { fsyncs }: Workload): Promise<SteadyClient> {
  const servers = ports.map((port) => `127.0.0.1:${port}`).join(',')
  const program = new JavaProgram('SteadyWrites.java')
  await program.run('create', servers, PARTITIONS, String(fsyncs))
  await program.run('start', servers, PARTITIONS, WRITE_INTERVAL_MS, RECORD_BYTES)
  return {
    activeController: async () => Number(await program.run('controller')),
    leaders: async () => JSON.parse(await program.run('leaders')) as number[],
    samples: async () => ({ writes: JSON.parse(await program.run('writes')) as Sample[], jobs: [] }),
    close: () => program.close(),
  }
}

/** Uses the built library of `checkout`, because the client takes part in a failover. */
export async function startTidemarkClient(checkout: string, ports: readonly number[], { hasJobs }: Workload): Promise<SteadyClient> {
  const library = (await import(pathToFileURL(join(checkout, 'dist/client/index.js')).href)) as { connect: typeof connect }
  await Promise.all(ports.map(untilReady))
  const addresses = ports.map((port) => `127.0.0.1:${port}`)
  const [tm, workers] = [await library.connect(addresses), await library.connect(addresses)]
  const stop = new AbortController()
  const writes = await startWrites(tm, stop.signal)
  const jobs = hasJobs ? await startJobs(tm, workers, stop.signal) : []
  return {
    activeController: async () => (await tm.admin.cluster.describeQuorum()).leaderId,
    leaders: async () => (await tm.admin.describeTopic('writes')).partitions.map(({ leader }) => leader),
    samples: async () => ({ writes, jobs }),
    close() {
      stop.abort()
      // Closing waits for pending writes, which may take until their delivery timeout.
      void Promise.allSettled([tm.close(), workers.close()])
    },
  }
}

async function startWrites(tm: Tidemark, signal: AbortSignal): Promise<Sample[]> {
  await tm.admin.createTopic('writes', { partitions: PARTITIONS, replicas: 3 })
  const producer = tm.producer()
  const value = Buffer.alloc(RECORD_BYTES)
  const writes: Sample[] = []
  everyPartition(PARTITIONS, WRITE_INTERVAL_MS, signal, async (partition) => {
    const write: Sample = { partition, startMs: nowMs(), endMs: null }
    writes.push(write)
    await producer.send('writes', { partition, value })
    write.endMs = nowMs()
  })
  return writes
}

/** Each record is a job in every queue. Its value is the index of its first sample. */
async function startJobs(tm: Tidemark, workers: Tidemark, signal: AbortSignal): Promise<Sample[]> {
  await tm.admin.createTopic('jobs', { partitions: JOB_PARTITIONS, replicas: 3 })
  const producer = tm.producer()
  const jobs: Sample[] = []
  const onError = (error: unknown): void => report(error, signal)
  for (let queue = 0; queue < QUEUES; queue++)
    workers
      .queue('jobs', { group: `queue-${queue}` })
      .work(({ raw }) => void ((jobs[Number(String(raw)) + queue] as Sample).endMs ??= nowMs()), { concurrency: 10, signal, onError })
      .catch(onError)
  everyPartition(JOB_PARTITIONS, JOB_INTERVAL_MS, signal, async (partition) => {
    const value = String(jobs.length)
    for (let queue = 0; queue < QUEUES; queue++) jobs.push({ partition: queue * JOB_PARTITIONS + partition, startMs: nowMs(), endMs: null })
    await producer.send('jobs', { partition, value })
  })
  return jobs
}

function everyPartition(partitions: number, intervalMs: number, signal: AbortSignal, send: (partition: number) => Promise<void>): void {
  const timer = setInterval(() => {
    for (let partition = 0; partition < partitions; partition++) send(partition).catch((error: unknown) => report(error, signal))
  }, intervalMs)
  signal.addEventListener('abort', () => clearInterval(timer))
}

function report(error: unknown, signal: AbortSignal): void {
  if (!signal.aborted) console.error(String(error))
}
