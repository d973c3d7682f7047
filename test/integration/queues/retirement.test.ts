/** Retiring a worker id through the gRPC API. `test/sim/scenarios/lost-deliveries.test.ts` covers when workers do that. */
import { describe, expect, it } from 'vitest'
import { RECEIVED_OFFSETS_MAX } from '../../../protocol/jobs/queue-rules.ts'
import { send } from '../cluster-support.ts'
import { TOPOLOGIES } from '../topologies.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('releases only the jobs that the retired id has not received', async () => {
    const cluster = await deploy()
    await cluster.createTopic('mails', { partitions: 1 })
    await send(cluster.tm, 'mails', 0, 4)
    const work = async (worker: string, fields: object, headers = {}): Promise<string> => {
      const body = JSON.stringify({ topic: 'mails', group: 'g', worker, leaseMs: 3_600_000, ...fields })
      const init = { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body }
      return (await cluster.fetch('/tidemark.v1.Queues/Work', init)).text()
    }
    const lease = async (worker: string, maxJobs: number): Promise<string[]> => {
      const { jobs } = JSON.parse(await work(worker, { maxJobs, maxWaitMs: 30_000 })) as { jobs: { offset?: string; attempt: number }[] }
      return jobs.map(({ offset = '0', attempt }) => `job ${offset}, attempt ${attempt}`)
    }
    const holders = async (): Promise<unknown[]> =>
      (await cluster.tm.admin.queues.peek({ topic: 'mails', group: 'g' }, 0)).map(({ worker }) => worker)
    // A retirement must not create the queue, because the first worker determines its filter and its start.
    expect(await work('early', { retirement: {}, fromEnd: true })).not.toContain('error')
    expect(await cluster.tm.admin.queues.describe({ topic: 'mails' })).toEqual([])
    await lease('old', 3)
    await lease('other', 1)

    expect(await work('old', { maxJobs: 1, retirement: {} })).toContain('cannot lease jobs')
    const tooMany = Array.from({ length: RECEIVED_OFFSETS_MAX + 1 }, () => 1)
    expect(await work('old', { retirement: { received: tooMany } })).toContain('the number of received jobs')
    if (isSecured) expect(await work('old', { retirement: {} }, (await cluster.createUser('guest')).headers)).toMatch(/denied|authoriz/i)
    expect(await holders()).toEqual(['old', 'old', 'old', 'other'])

    await work('old', { retirement: { received: [1] } })
    expect(await lease('new', 4)).toEqual(['job 0, attempt 1', 'job 2, attempt 1'])
    await work('old', { retirement: { received: [1] } })
    expect(await holders()).toEqual(['new', 'old', 'new', 'other'])
  })
})
