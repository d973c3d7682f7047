/** The worker process of `kills-and-restore.test.ts`. It logs each run, with the states of the job's dependencies at its start. */
import { appendFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type RunningJob } from '../../../client/index.ts'

const { addresses, token, ca, log } = JSON.parse(process.argv[2] as string)
const tm = await connect(addresses, { auth: { token }, tls: { ca } })
const queueOf = (topic: string) => tm.queue(topic, { group: 'g', results: 'string' })

function work(topic: string, dependencies: string): Promise<void> {
  const run = async (job: RunningJob<Buffer, Buffer>): Promise<string> => {
    const states = await Promise.all(job.after.map(async (id) => (await queueOf(dependencies).status(id)).state))
    appendFileSync(log, `${JSON.stringify({ name: String(job.value), id: job.id, place: `${job.partition} ${job.offset}`, states })}\n`)
    await sleep(100)
    return [job.id, ...(await job.resultsOf(queueOf('parts')))].join()
  }
  return queueOf(topic).work(run, { concurrency: 4, lease: '3s', retry: { attempts: 100, backoff: 100 }, onError() {} })
}

await Promise.all([work('parts', 'gates'), work('joins', 'parts')])
