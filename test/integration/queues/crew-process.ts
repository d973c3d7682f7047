/**
 * Many workers of a queue in a process of their own, which tests kill and stop.
 *
 *   node crew-process.ts <address> <topic> <group> <count> <lease> <connect options as JSON>
 *
 * Says on standard output what each does with which job and when, a line of JSON each.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type ConnectOptions, type Job } from '../../../client/index.ts'

const [address = '', topic = '', group = '', count = '1', lease = '2s', options = '{}'] = process.argv.slice(2)

const stop = new AbortController()
process.on('SIGTERM', () => stop.abort())
// It lives no longer than who has started it.
process.stdin.on('end', () => process.exit(1))
// Any input pauses it. A SIGSTOP from outside could fall between the library's check of a lease and the first line of the handler.
process.stdin.on('data', () => process.kill(process.pid, 'SIGSTOP'))
process.stdin.unref()

function say({ partition, offset, attempt }: Pick<Job<unknown, unknown>, 'partition' | 'offset' | 'attempt'>, did: string): void {
  process.stdout.write(`${JSON.stringify({ job: `${partition}/${offset}`, attempt, did, atMs: Date.now() })}\n`)
}

await using tm = await connect(address.split(','), { connectTimeout: '60s', ...(JSON.parse(options) as ConnectOptions) })
const queue = tm.queue(topic, { group })
await Promise.all(
  Array.from({ length: Number(count) }, () =>
    queue.work(
      async (job, { signal }) => {
        say(job, 'begins')
        // One in some hundred takes longer than a lease.
        await sleep(job.offset % 499n === 0n ? 3000 : Number(job.offset) % 10)
        // What is done after the loss of a lease does not count.
        say(job, signal.aborted ? 'lost' : 'ends')
      },
      // A job may be lost on the way of its acknowledgement, too.
      { lease, signal: stop.signal, retry: { attempts: 100 }, onError: (_error, job) => say(job, 'lost') },
    ),
  ),
)
