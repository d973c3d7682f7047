/** Reads that a node decodes itself, from a leader whose log has a flipped bit. */
import { describe, expect, it } from 'vitest'
import { readLogFile } from '../../../log/directory/data-dir-files.ts'
import { endOffsetOf, lettersOf, newQueue, startFailingWorker, startWorker } from '../jobs/job-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const VALUE = 'THE VALUE'

const COLD = { limits: { tailCacheBytes: 0 }, settings: { scrubPeriodMs: 0 } }

/** Flips a bit of `VALUE` in the leader's log. */
async function corrupt(cluster: Deployment, topic: string): Promise<void> {
  // The read moves the records from the journal to the segment.
  await Array.fromAsync(cluster.tm.consumer(topic, { start: 'earliest', end: 'now' }))
  const { files } = await cluster.leaderOf(topic)
  const path = `/tidemark/topics/${topic}-0/${'0'.repeat(20)}.log`
  const position = (await readLogFile(files, path))?.indexOf(VALUE) ?? -1
  expect(position).toBeGreaterThan(0)
  const handle = await files.open(path, 'readWrite')
  await handle.write([Buffer.from('U')], position)
  await handle.close()
}

async function withCorruptJob(cluster: Deployment) {
  const queue = await newQueue(cluster, 'jobs')
  await queue.add(VALUE)
  await corrupt(cluster, 'jobs')
  return queue
}

async function withCorruptLetter(cluster: Deployment) {
  const queue = await newQueue(cluster, 'jobs')
  const worker = startFailingWorker(queue, [VALUE])
  await queue.add(VALUE)
  await expect.poll(() => lettersOf(cluster.tm, 'jobs')).toEqual([VALUE])
  await worker.stop()
  await corrupt(cluster, 'jobs.g.dead')
  return cluster.tm.admin.queues.deadLetters
}

const READS: Record<string, (cluster: Deployment) => Promise<unknown>> = {
  async 'an HTTP read'(cluster) {
    await withCorruptJob(cluster)
    const response = await cluster.fetch('/topics/jobs/records?from=0')
    const body = (await response.json()) as { records: { value: string }[] }
    return response.ok ? body.records[0]?.value : Promise.reject(Object.assign(new Error(), body))
  },
  async 'a lookup by timestamp'(cluster) {
    await withCorruptJob(cluster)
    return String((await Array.fromAsync(cluster.tm.consumer('jobs', { start: { at: new Date(1e12) }, end: 'now' })))[0]?.value)
  },
  async 'a worker'(cluster) {
    const queue = await withCorruptJob(cluster)
    return new Promise((resolve, reject) => void startWorker(queue, {}, ({ value }) => resolve(value)).ended.catch(reject))
  },
  async "a job's result"(cluster) {
    const queue = await newQueue(cluster, 'jobs')
    startWorker(queue)
    const id = await queue.add(VALUE)
    await expect.poll(() => endOffsetOf(cluster.tm, 'jobs.g.results')).toBe(1)
    // Once a second result is in the topic, the coordinator has dropped its copy of the first.
    await queue.add('other')
    await expect.poll(() => endOffsetOf(cluster.tm, 'jobs.g.results')).toBe(2)
    await corrupt(cluster, 'jobs.g.results')
    return queue.result(id)
  },
  async 'a list of dead letters'(cluster) {
    const values: unknown[] = []
    await (await withCorruptLetter(cluster)).list({ topic: 'jobs', group: 'g' }, { onLetter: ({ value }) => void values.push(value) })
    return values.join()
  },
  async 'a redrive'(cluster) {
    await (await withCorruptLetter(cluster)).redrive({ topic: 'jobs', group: 'g' })
    const records = await Array.fromAsync(cluster.tm.consumer('jobs', { start: 'earliest', end: 'now' }))
    return records
      .slice(1)
      .map(({ value }) => value)
      .join()
  },
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it.each(Object.entries(READS))(`%s ${isSecured ? 'continues on another replica' : 'reports the corrupt log'}`, async (_, read) => {
    const cluster = await deploy({ ...COLD, failover: true })
    if (isSecured) return expect(await read(cluster)).toBe(VALUE)
    await expect(read(cluster)).rejects.toMatchObject({ code: 'CORRUPT_LOG' })
    expect(await (await cluster.fetch('/healthz')).text()).toContain('checksum')
  })
})
