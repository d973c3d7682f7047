import { expect, it } from 'vitest'
import { INIT_PRODUCER_ID } from '../../../broker/transport/kafka/schemas/data.ts'
import { ERRORS } from '../../../protocol/errors.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { clusterOf, startAll, type TestNode } from '../cluster-support.ts'

it('InitProducerId returns COORDINATOR_LOAD_IN_PROGRESS until the controllers have a quorum again', async () => {
  const [survivor, stopped] = (await clusterOf(2)) as [TestNode, TestNode]
  await startAll([survivor, stopped])
  using client = await RawClient.connect(survivor.port)
  const errorCode = async (): Promise<number> => (await client.ask(INIT_PRODUCER_ID, 4, { transactionTimeoutMs: 0 })).errorCode
  await stopped.stop()
  expect(await errorCode()).toBe(ERRORS.COORDINATOR_LOAD_IN_PROGRESS.number)
  await stopped.start()
  await expect.poll(errorCode).toBe(0)
})
