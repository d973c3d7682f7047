/** HTTP and SQS requests through a node whose clock differs from the clocks of the other nodes. */
import { expect, it } from 'vitest'
import { queueSettings } from '../jobs/job-support.ts'
import { sqsOf } from '../sqs/sqs-support.ts'
import { SECURED_CLUSTER } from '../topologies.ts'

const MINUTE_MS = 60_000
/** SQS accepts the signatures of the test's client only within 15 minutes of the cluster time. */
const SKEW_MS = 12 * MINUTE_MS

it('takes timestamps, due times and expiry times from the cluster time, not from a slow clock', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: queueSettings({}) })
  await cluster.restart(() => {
    for (const node of cluster.nodes) if (node !== cluster.entry) node.aheadMs = SKEW_MS
  })
  await expect.poll(async () => (await cluster.fetch('/healthz')).text()).toContain('behind those of the other nodes')
  const post = async (path: string, body: object, type = 'application/json'): Promise<unknown> => {
    const response = await cluster.fetch(path, { method: 'POST', headers: { 'content-type': type }, body: JSON.stringify(body) })
    expect(response.status).toBe(200)
    return response.json()
  }
  const minutesFromNow = (ms: unknown): number => Math.round((Number(ms) - Date.now() - SKEW_MS) / MINUTE_MS) + 0
  const { admin } = cluster.tm
  for (const topic of ['records', 'jobs']) await cluster.createTopic(topic, { partitions: 1 })

  await post('/topics/records/records', { value: 'json' })
  await post('/topics/records/records', { value: 'ndjson' }, 'application/x-ndjson')
  await post('/transactions', { records: [{ topic: 'records', value: 'transaction' }] })
  const timestamps = async (): Promise<number[]> => {
    const { records } = (await (await cluster.fetch('/topics/records/records?from=earliest')).json()) as {
      records: { timestamp: number }[]
    }
    return records.map(({ timestamp }) => minutesFromNow(timestamp))
  }
  await expect.poll(timestamps).toEqual([0, 0, 0])

  await post('/queues/jobs/add', { group: 'g', value: 'job', expires: '5m' })
  expect(await post('/queues/jobs/receive', { group: 'g', wait: '10s' })).toMatchObject({ jobs: [{ value: 'job' }] })

  const sqs = await sqsOf(cluster)
  const { QueueUrl } = await sqs.createQueue({ QueueName: 'messages' })
  await sqs.sendMessage({ QueueUrl, MessageBody: 'x', DelaySeconds: 300 })
  await post('/topics/records/records', { value: 'delayed', delay: '5m' })
  for (const topic of ['messages', 'records'])
    expect((await Array.fromAsync(admin.delayed.list(topic))).map(({ deliverAt }) => minutesFromNow(deliverAt))).toEqual([5])
})
