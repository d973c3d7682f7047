/**
 * Runs many queue workers in a separate process, which tests kill and pause.
 *
 *   node crew-process.ts <address> <topic> <group> <count> <lease> <connect options as JSON>
 *
 * Writes one JSON line to standard output for each job event, with the job, the attempt and the time.
 */
import { writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type ConnectOptions, type Job } from '../../../client/index.ts'

const [address = '', topic = '', group = '', count = '1', lease = '2s', options = '{}'] = process.argv.slice(2)

const stop = new AbortController()
process.on('SIGTERM', () => stop.abort())
// Exit with the parent process.
process.stdin.on('end', () => process.exit(1))
// The process pauses itself on any input. An external SIGSTOP could arrive between the library's lease check and the first line of the
// handler.
process.stdin.on('data', () => process.kill(process.pid, 'SIGSTOP'))
process.stdin.unref()

function report({ partition, offset, attempt }: Pick<Job<unknown, unknown>, 'partition' | 'offset' | 'attempt'>, did: string): void {
  // `process.stdout` buffers if the parent reads slowly, so a kill or a pause could hide the end of an acknowledged job.
  writeSync(1, `${JSON.stringify({ job: `${partition}/${offset}`, attempt, did, atMs: Date.now() })}\n`)
}

await using tm = await connect(address.split(','), { connectTimeout: '60s', ...(JSON.parse(options) as ConnectOptions) })
const queue = tm.queue(topic, { group })
await Promise.all(
  Array.from({ length: Number(count) }, () =>
    queue.work(
      async (job, { signal }) => {
        report(job, 'begins')
        // About one job in 500 takes longer than its lease.
        await sleep(job.offset % 499n === 0n ? 3000 : Number(job.offset) % 10)
        // A job that finishes after its lease was lost does not count as done.
        report(job, signal.aborted ? 'lost' : 'ends')
      },
      // The lease can also be lost while the acknowledgement is in flight.
      { lease, signal: stop.signal, retry: { attempts: 100 }, onError: (_error, job) => report(job, 'lost') },
    ),
  ),
)
