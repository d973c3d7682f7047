/** What the clients of each protocol see of a node behind a broken link. `test/sim/scenarios/broken-links.test.ts` covers the detection. */
import { expect, it, onTestFinished, vi } from 'vitest'
import { LinkMonitor } from '../../../broker/membership/link-monitor.ts'
import { TestQueue } from '../../support/sqs.ts'
import { amqpTo } from '../amqp/amqp-support.ts'
import { sqsOf } from '../sqs/sqs-support.ts'
import { stompTo } from '../stomp/stomp-support.ts'
import { TOPOLOGIES } from '../topologies.ts'

const REASON = 'is behind a broken link'

it.each(TOPOLOGIES)('closes and refuses sessions, requests and streams, but serves the library: $name', async ({ deploy }) => {
  const cluster = await deploy()
  await cluster.createTopic('orders', { partitions: 1 })
  const [amqp, stomp, queue] = await Promise.all([amqpTo(cluster), stompTo(cluster), TestQueue.create(await sqsOf(cluster), 'sqs')])
  const stream = await cluster.fetch('/topics/orders/records', { headers: { accept: 'text/event-stream' } })
  const closed = new Promise((resolve) => amqp.once('close', resolve))

  const problem = vi.spyOn(LinkMonitor.prototype, 'forwardingProblem', 'get').mockReturnValue('node 1 could not reach node 2')
  onTestFinished(() => problem.mockRestore())
  expect(String(await closed)).toContain(REASON)
  expect(await stomp.error()).toContain(REASON)
  await expect(amqpTo(cluster)).rejects.toThrow()
  await expect(stompTo(cluster)).rejects.toThrow(REASON)
  await expect(queue.receive()).rejects.toMatchObject({ name: 'ServiceUnavailable' })
  for (const path of ['/topics/orders/records', '/readyz']) {
    const { status, headers } = await cluster.fetch(path)
    expect([status, headers.get('connection')]).toEqual([503, 'close'])
  }
  await cluster.tm.producer().send('orders', { value: 'x' })
  expect(await stream.text()).toContain(REASON)

  problem.mockRestore()
  expect([(await cluster.fetch('/readyz')).status, await queue.receive()]).toEqual([200, []])
  await amqpTo(cluster)
})
