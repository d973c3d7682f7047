/** How deny ACLs apply to the dead-letter and results topics of a queue. */
import { describe, expect, it } from 'vitest'
import { json, type Tidemark } from '../../../client/index.ts'
import { rejectAll, valuesOf } from '../dead-letters/support.ts'
import { newQueue, shareCluster } from '../tasks/support.ts'
import { SECURED_CLUSTER } from '../topologies.ts'

const DENIED = { code: 'TOPIC_AUTHORIZATION_FAILED' }
const READER = [
  { operation: 'read', topic: '*' },
  { operation: 'read', group: '*' },
] as const

describe('a deny ACL', () => {
  const cluster = shareCluster(SECURED_CLUSTER)

  async function userDenied(operation: 'all' | 'write', topic: string) {
    const grants = [...READER, { operation: 'describe', cluster: true }, { operation, topic, denied: true }] as const
    const { token, headers } = await cluster().createUser(`not-${topic}`, grants)
    return { headers, tm: await cluster().connect({ auth: { token } }) }
  }

  const workOf = (tm: Tidemark, topic: string): Promise<void> => tm.queue(topic, { group: 'g', results: json() }).work(() => 'result')

  it('on a topic hides its results topic from consumers, listings and metrics', async () => {
    const { topic, resultsTopic, send, work, archivedCount } = await newQueue(cluster())
    work(() => 'secret')
    await send('job')
    await expect.poll(archivedCount).toBe(1)
    const { tm, headers } = await userDenied('all', topic)
    await expect(valuesOf(tm, resultsTopic)).rejects.toMatchObject(DENIED)
    expect((await cluster().fetch(`/topics/${resultsTopic}/records`, { headers })).status).toBe(403)
    expect((await tm.admin.listTopics()).map(({ name }) => name)).not.toContain(resultsTopic)
    // A queue that reads the results topic has metrics with its name.
    await cluster().tm.admin.queues.reset({ topic: resultsTopic, group: 'auditors' }, 'earliest')
    const isInMetrics = async (credentials: Record<string, string>): Promise<boolean> => {
      const scrapes = cluster().nodes.map(async (node) => (await fetch(cluster().url('/metrics', node), { headers: credentials })).text())
      return (await Promise.all(scrapes)).join().includes(resultsTopic)
    }
    expect([await isInMetrics({ ...cluster().user?.headers }), await isInMetrics(headers)]).toEqual([true, false])
  })

  it('on the results topic refuses results and cancellations, but not a worker without results', async () => {
    const { topic, resultsTopic, send, archivedCount } = await newQueue(cluster())
    await cluster().createTopic(resultsTopic)
    const receipt = await send('job')
    const { tm, headers } = await userDenied('write', resultsTopic)
    await expect(tm.queue(topic, { group: 'g' }).cancel(receipt)).rejects.toMatchObject(DENIED)
    await expect(workOf(tm, topic)).rejects.toMatchObject({ ...DENIED, message: expect.stringContaining('the results topic of group g') })
    const post = (action: string, body: object): Promise<Response> =>
      cluster().fetch(`/queues/${topic}/${action}`, {
        method: 'POST',
        headers: { ...headers, 'content-type': 'application/json' },
        body: JSON.stringify(body),
      })
    const { jobs } = (await (await post('receive', { group: 'g', wait: '20s' })).json()) as { jobs: [{ receipt: string }] }
    expect((await post('ack', { receipt: jobs[0].receipt, result: 'result' })).status).toBe(403)
    expect((await post('ack', { receipt: jobs[0].receipt })).status).toBe(200)
    expect(await archivedCount()).toBe(0)
  })

  it('on the dead-letter topic keeps the worker from leasing jobs', async () => {
    const { topic, send } = await newQueue(cluster())
    await cluster().createTopic(`${topic}.g.dead`)
    await send('job')
    const { tm } = await userDenied('write', `${topic}.g.dead`)
    await expect(tm.queue(topic, { group: 'g' }).receive().next()).rejects.toMatchObject(DENIED)
  })

  it('of write on the source topic does not keep a worker from producing results and dead letters', async () => {
    const { topic, send, archivedCount } = await newQueue(cluster())
    const { tm } = await userDenied('write', topic)
    await send('bad')
    await rejectAll(tm, { topic, group: 'g' })
    await send('good')
    void workOf(tm, topic)
    await expect.poll(archivedCount).toBe(1)
    expect(await valuesOf(tm, `${topic}.g.dead`)).toEqual(['bad'])
  })
})
