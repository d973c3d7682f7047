/** SQS queues on three secured node processes, while each node is killed, and across a restore from the archive. */
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import { usePlace } from '../../faults/support.ts'
import { outOfSync } from '../../compatibility/stored-nodes.ts'
import { FIFO, redriveTo, sqsAt, TestQueue } from '../../support/sqs.ts'
import { times } from '../jobs/job-support.ts'
import { type SecuredProcesses, startSecuredProcesses } from '../secured-processes.ts'
import { eventually } from '../topologies.ts'

const [GROUPS, PER_GROUP] = [4, 10]
const place = usePlace()

/** Sends and receives numbered messages, and calls `interrupt` partway. No request is retried, so the node must hide the failover. */
async function exchange(queue: TestQueue, round: number, interrupt: () => unknown): Promise<void> {
  const sent = times(GROUPS, (group) => times(PER_GROUP, (at) => `${round} ${group} ${at}`))
  const received = times(GROUPS, (): unknown[] => [])
  const send = async (bodies: string[], group: number): Promise<void> => {
    for (const body of bodies) await queue.send(body, { MessageGroupId: `${group}` })
  }
  const receive = async (): Promise<void> => {
    while (received.flat().length < GROUPS * PER_GROUP) {
      const message = await queue.next()
      received[Number(message.Attributes?.MessageGroupId)]?.push(message.Body)
      await Promise.all([queue.delete(message), received.flat().length === 2 && interrupt()])
    }
  }
  await Promise.all([...sent.map(send), receive()])
  expect(received).toEqual(sent)
}

it('loses, repeats and reorders no message', { timeout: 300_000 }, async () => {
  const settings = {
    TIDEMARK_ARCHIVE_URL: pathToFileURL(await place.directory()).href,
    TIDEMARK_ARCHIVE_EVERY: '1h',
    TIDEMARK_QUEUES_STATE_PARTITIONS: '1',
  }
  const original = await startSecuredProcesses(settings)
  const { admin } = original.tm
  await admin.rules.add([
    { user: 'app', operation: 'all', topic: '*' },
    { user: 'app', operation: 'all', group: '*' },
  ])
  const key = await admin.users.createAccessKey('app')
  const through = ({ nodes }: SecuredProcesses, at: number) => sqsAt(`https://${nodes[at % 3]?.address}`, key)
  await TestQueue.create(through(original, 0), 'dead.fifo', FIFO)
  const queue = await TestQueue.create(through(original, 0), 'work.fifo', {
    ...FIFO,
    ...redriveTo('dead.fifo', 2),
    VisibilityTimeout: '600',
  })
  for (const [round, node] of original.nodes.entries()) {
    await exchange(new TestQueue(through(original, round + 1), 'work.fifo'), round, () => node.stop('SIGKILL'))
    node.launch()
    await node.untilReady()
    await eventually(async () => expect(await outOfSync(original.tm)).toEqual([]))
  }
  await queue.sendAll(['in flight', 'waiting'], { MessageGroupId: 'a' })
  const inFlight = await queue.next()
  const attributes = await queue.attributes()
  await admin.archive.createPoint()
  await Promise.all(original.nodes.map((node) => node.stop('SIGKILL')))

  const restored = await startSecuredProcesses(settings)
  await restored.tm.admin.archive.restoreCluster()
  const next = new TestQueue(through(restored, 1), 'work.fifo')
  expect(await next.attributes()).toEqual(attributes)
  await next.send('in flight', { MessageGroupId: 'duplicate' })
  await next.hide(inFlight, 0)
  await next.hide(await next.next(), 0)
  expect(await next.next()).toMatchObject({ Body: 'waiting' })
  expect(await new TestQueue(next.sqs, 'dead.fifo').next()).toMatchObject({ MessageId: inFlight.MessageId })
  await exchange(next, 3, () => {})
})
