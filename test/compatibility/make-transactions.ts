/**
 * Makes a fixture with transactions from the current code: `node scripts/run.mjs test/compatibility/make-transactions.ts <directory>`.
 *
 * The node is restarted once, so that part of the state is in snapshots and the rest follows the checkpoint. It is then killed while two
 * transactions are open.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import kafkajs from 'kafkajs'
import { connect, type Tidemark } from '../../client/index.ts'
import { ENTRIES_PER_FILE } from '../../log/transactions/aborted-index.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'
import { packFixture } from './pack-fixture.ts'
import {
  call,
  describeKafkaProducer,
  INPUT,
  KAFKA_ID,
  type OpenProducer,
  QUEUE,
  RawProducer,
  TOPIC,
  type TransactionContents,
} from './transactions.ts'

const [target] = process.argv.slice(2).map((path) => resolve(path))
if (target === undefined) throw new Error('give the directory of the fixture')

/** Writes `count` transactions and commits every 100th, starting with the first. Returns the committed values. */
async function writeTransactions(address: string, label: string, count: number): Promise<string[]> {
  const producer = await RawProducer.init(address)
  const committed: string[] = []
  for (let at = 0; at < count; at++) {
    const commit = at % 100 === 0
    await producer.send(TOPIC, commit ? `${label} ${at}` : 'aborted')
    await producer.end(commit)
    if (commit) committed.push(`${label} ${at}`)
  }
  return committed
}

async function writeAsKafkaProducer(address: string): Promise<string> {
  const kafka = new kafkajs.Kafka({ brokers: [address], logLevel: kafkajs.logLevel.NOTHING })
  const producer = kafka.producer({ transactionalId: KAFKA_ID, maxInFlightRequests: 1, retry: { retries: 10 } })
  await producer.connect()
  const transaction = await producer.transaction()
  await transaction.send({ topic: TOPIC, messages: [{ value: 'from Kafka' }] })
  await transaction.commit()
  await producer.disconnect()
  return 'from Kafka'
}

async function leaveOpen(tm: Tidemark, address: string, name: string): Promise<OpenProducer> {
  await tm.producer().send(QUEUE.topic, { value: name })
  const producer = await RawProducer.init(address)
  const { transaction } = producer
  await producer.send(TOPIC, name)
  await call(address, 'Groups/CommitOffsets', { group: name, partitions: [{ topic: INPUT, offset: 1 }], transaction })
  const work = (request: object) => call<{ jobs: [object] }>(address, 'Queues/Work', { ...QUEUE, worker: name, ...request })
  const { offset, attempt } = (await work({ maxJobs: 1, leaseMs: 1000, maxWaitMs: 5000 })).jobs[0] as { offset?: string; attempt: number }
  await work({ settlements: [{ offset, attempt, outcome: 'JOB_OUTCOME_DONE_IN_TRANSACTION', transaction }] })
  return { ...transaction, participants: [...producer.participants, { group: name }, { ...QUEUE, partitions: [0] }] }
}

const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
const node = new NodeProcess(await freePort(), join(work, 'node-1'), [], {
  TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1',
  TIDEMARK_QUEUES_STATE_PARTITIONS: '1',
  TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '2',
})
try {
  await node.start()
  const { address } = node
  const tm = await connect(address)
  for (const topic of [TOPIC, INPUT, QUEUE.topic]) await tm.admin.createTopic(topic, { partitions: 1 })
  await tm.producer().send(INPUT, [{ value: 'a' }, { value: 'b' }])
  const committed = [...(await writeTransactions(address, 'early', ENTRIES_PER_FILE + 20)), await writeAsKafkaProducer(address)]
  await node.stop()
  await node.start()
  committed.push(...(await writeTransactions(address, 'late', 2)))
  const kafka = await describeKafkaProducer(address)
  const open = { first: await leaveOpen(tm, address, 'first'), second: await leaveOpen(tm, address, 'second') }
  await node.stop('SIGKILL')
  await tm.close()
  const contents: TransactionContents = { committed, open, kafka }
  packFixture(work, target, contents)
} finally {
  await node.stop('SIGKILL')
  rmSync(work, { recursive: true, force: true })
}
