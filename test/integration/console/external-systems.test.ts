/** The archive's page with an S3 server, and a mirror's page with Apache Kafka, which Maven downloads. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Admin, Producer, stringSerializers } from '@platformatic/kafka'
import { expect, it, onTestFinished } from 'vitest'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { installKafka, NEWEST_KAFKA } from '../../interop/kafka-clients/migrate/java-client.ts'
import { prepareKafka, QUICK } from '../../support/apache-kafka.ts'
import { canRun } from '../../support/commands.ts'
import { S3_SERVER_MISSING, startS3Server } from '../../support/s3-server.ts'
import { CommandProcess } from '../../support/started-process.ts'
import { produce, TIERED, untilTiered } from '../archive/archive-support.ts'
import { setEnvironment } from '../archive/s3-support.ts'
import { OPEN_NODE } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'

it('shows the offsets that are archived in S3, and the error while the server is down', async (context) => {
  const s3 = (await startS3Server()) ?? context.skip(S3_SERVER_MISSING)
  onTestFinished(() => s3.close())
  setEnvironment(s3.env)
  const url = `s3://${s3.bucket}/console`
  const archive = { ...loadNodeConfig({}).config.archive, url, endpoint: s3.endpoint, everyMs: 100 }
  const cluster = await deployConsole(OPEN_NODE, { settings: { archive, retentionCheckMs: 100 } })
  await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
  await produce(cluster.tm, 'orders', ['0', '1', '2'])
  await untilTiered(cluster, 'orders')
  const page = await open(context, cluster, '#/topics/orders')
  await expect.poll(() => page.locator('.messages .value').allTextContents()).toEqual(['2', '1', '0'])
  await page.getByRole('link', { name: 'Archive' }).click()
  await page.getByText(url).waitFor()
  await page.getByRole('row', { name: /0 – 2 0 – 2/ }).waitFor()

  await s3.stop()
  await produce(cluster.tm, 'orders', ['3'])
  await page.getByRole('status').filter({ hasText: 'The archive is failing.' }).waitFor()
})

it('verifies a mirror of Kafka, and shows it as retrying when Kafka is killed', async (context) => {
  if (!canRun('mvn', '--version')) context.skip('needs Java and Maven')
  const libraries = join(await installKafka(NEWEST_KAFKA), 'libraries')
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-kafka-'))
  const { port, command } = await prepareKafka(libraries, directory, { java: QUICK, settings: [] })
  const kafka = new CommandProcess(command)
  kafka.launch()
  onTestFinished(() => kafka.stop('SIGKILL').then(() => rmSync(directory, { recursive: true })))
  const brokers = [`127.0.0.1:${port}`]
  const options = { clientId: 'test', bootstrapBrokers: brokers, retries: 120, retryDelay: 500 }
  const [admin, producer] = [new Admin(options), new Producer({ ...options, serializers: stringSerializers })]
  await admin.createTopics({ topics: ['orders'], partitions: 1, replicas: 1 })
  await producer.send({ messages: ['a', 'b', 'c'].map((value) => ({ topic: 'orders', value })) })
  await Promise.all([admin.close(), producer.close()])

  const cluster = await deployConsole(OPEN_NODE)
  await cluster.tm.admin.mirrors.create('kafka', { from: { brokers } })
  const page = await open(context, cluster, '#/mirrors/kafka')
  await page.getByRole('row', { name: /^orders 0 3 copying 0/ }).waitFor()
  for (const name of ['Verify …', 'Verify']) await page.getByRole('button', { name, exact: true }).click()
  await page.getByText('The copied records match.').waitFor()
  await page.getByRole('button', { name: 'Close' }).click()

  await kafka.stop('SIGKILL')
  await page.getByRole('link', { name: 'Mirrors' }).click()
  await page.getByRole('row', { name: /^kafka .* retrying unknown/ }).waitFor()
})
