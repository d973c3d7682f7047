/** Parameters that the SQS API does not know. */
import { expect, it } from 'vitest'
import { sqsAt, TestQueue } from '../../support/sqs.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { times } from '../jobs/job-support.ts'

it('ignores unknown parameters at every level, and logs a bounded number of names once each', async () => {
  const [node] = (await clusterOf(1)) as [TestNode]
  const logged: unknown[] = []
  const ignore = (): void => {}
  node.log = {
    debug: ignore,
    info: ignore,
    error: ignore,
    warn: (event, fields) => {
      if (event === 'sqs.unknown-parameter') logged.push(fields?.['parameter'])
    },
  }
  await node.start()
  const queue = await TestQueue.create(sqsAt(`http://${node.address}`), 'tasks')
  const send = async (extra: object): Promise<void> => {
    const Entries = [
      { Id: 'a', MessageBody: 'a', InEntry: 1, MessageAttributes: { a: { DataType: 'String', StringValue: 'a', InValue: 1 } } },
    ]
    const [headers, body] = [{ 'x-amz-target': 'AmazonSQS.SendMessageBatch' }, JSON.stringify({ ...queue.at, Entries, ...extra })]
    const response = await fetch(`http://${node.address}/`, { method: 'POST', headers, body })
    expect(await response.json()).toMatchObject({ Successful: [{ Id: 'a' }] })
  }
  await send({ 'AttributeName.1': 'All' })
  await send({ 'AttributeName.1': 'All', ['x'.repeat(5000)]: 1 })
  expect(logged).toEqual(['AttributeName.1', 'InEntry', 'InValue', 'x'.repeat(100)])
  await send(Object.fromEntries(times(500, (at) => [`Name${at}`, 1])))
  expect(logged).toHaveLength(100)
})
