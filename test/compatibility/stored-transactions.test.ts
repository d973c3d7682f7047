/** The transactions that were stored at feature level 4 keep their outcome, and the open ones can still end. */
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { verifyDataDir } from '../../log/tools/verify.ts'
import { TRANSACTION_HEARTBEAT_MS } from '../../protocol/transactions.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { valuesIn } from '../faults/support.ts'
import { client, fixturesOf, start, unpack } from './stored-nodes.ts'
import { describeKafkaProducer, QUEUE, RawProducer, TOPIC, type TransactionContents } from './transactions.ts'

const FIXTURES = fixturesOf(2, 'level-4')

it.each(FIXTURES)('opens the transactions stored in $folder, and ends the open ones', async ({ folder, name }) => {
  const stored = await unpack<TransactionContents>(folder, name)
  const { committed, open, kafka } = stored.contents
  const verified = await Array.fromAsync(verifyDataDir(nodeFiles, join(stored.directory, 'node-1')))
  expect(verified.flatMap(({ findings }) => findings).filter(({ file }) => !file.endsWith('index'))).toEqual([])

  const { port } = await start(stored, 1, { listen: [{ host: '127.0.0.1', port: 0 }] })
  const address = `127.0.0.1:${port}`
  const [first, second] = [new RawProducer(address, open.first), new RawProducer(address, open.second)]
  const heartbeats = setInterval(() => void Promise.allSettled([first.heartbeat(), second.heartbeat()]), TRANSACTION_HEARTBEAT_MS / 2)
  onTestFinished(() => clearInterval(heartbeats))
  const tm = await client(address)
  const offsetsOf = async (group: string): Promise<unknown[]> =>
    (await tm.admin.groups.describe(group)).partitions.flatMap((partition) => partition.committed ?? [])
  expect(await valuesIn(tm, TOPIC)).toEqual(committed)
  await expect.poll(() => describeKafkaProducer(address)).toEqual(kafka)
  expect(await offsetsOf('first')).toEqual([])
  // Both leases have expired, but the jobs stay leased until their transactions end.
  expect(await tm.admin.queues.describe(QUEUE)).toMatchObject([{ ready: 0, leased: 2 }])

  await first.end(true)
  await second.end(false)
  await expect.poll(() => valuesIn(tm, TOPIC)).toEqual([...committed, 'first'])
  await expect.poll(() => offsetsOf('first')).toEqual([1n])
  expect(await offsetsOf('second')).toEqual([])
  for await (const job of tm.queue(QUEUE.topic, { group: QUEUE.group }).receive()) {
    expect([String(job.value), job.attempt]).toEqual(['second', 2])
    await job.ack()
    break
  }
  await expect.poll(() => tm.admin.queues.describe(QUEUE)).toMatchObject([{ ready: 0, leased: 0 }])
  expect(stored.complaints).toEqual([])
})
