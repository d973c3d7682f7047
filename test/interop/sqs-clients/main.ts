/**
 * Installs unmodified SQS clients, and tests them against three nodes with TLS, access keys and minimal ACLs. Each framework must lose no
 * task while a worker and the queue's leader are killed, and then each of the other nodes. boto3 runs without faults.
 *
 *   node scripts/run.mjs test/interop/sqs-clients/main.ts [--quick] [--keep] [boto3] [celery] [celery-oldest] [sqs-consumer] [spring] [jms]
 *
 * `--quick` kills only the worker and the leader, and by default runs only both versions of Celery and sqs-consumer, which need Python
 * with pip, and npm. Spring and JMS need a JDK and Maven. The first failure ends the run with status 1. A failure or `--keep`
 * keeps the data and the logs.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { flagsOf, knownOf } from '../../../scripts/flags.ts'
import { installed } from '../kafka-clients/install.ts'
import { Program } from '../kafka-clients/program.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { boto3, CLIENTS, QUICK_CLIENTS } from './clients.ts'
import { FaultRun } from './faults.ts'
import { confinedTo, createUser, type Permissions, startCluster } from './cluster.ts'

const OWNER: Permissions = { topic: ['create', 'alter-configs', 'read', 'write', 'delete'], group: ['read', 'delete'] }

const { values: flags, positionals: names } = flagsOf({
  allowPositionals: true,
  options: { quick: { type: 'boolean', default: false }, keep: { type: 'boolean', default: false } },
})
knownOf(
  'client',
  names,
  CLIENTS.map(({ name }) => name),
)
const defaults = flags.quick ? QUICK_CLIENTS : CLIENTS
const clients = names.length === 0 ? defaults : CLIENTS.filter(({ name }) => names.includes(name))

process.env['AWS_EC2_METADATA_DISABLED'] = 'true'
const directory = mkdtempSync(join(tmpdir(), 'tidemark-sqs-clients-'))
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
process.on('exit', (status) => {
  if (status === 0 && !flags.keep) rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
  else console.log(`the data and the logs are in ${directory}`)
})

const [cluster] = await Promise.all([startCluster(directory), ...clients.map(installed)])
for (const client of clients) {
  const startMs = performance.now()
  console.log(`${client.name} ${client.version}`)
  const command = await client.prepare(await installed(client), cluster.caFile)
  if (client === boto3) {
    const key = await createUser(cluster, 'boto3', 'boto3*', OWNER)
    await new Program(confinedTo(cluster.nodes[0] as NodeProcess, key), ...command).done()
  } else await (await FaultRun.start(cluster, client.name, command)).run(!flags.quick)
  console.log(`  passed in ${((performance.now() - startMs) / 1000).toFixed(0)} s`)
}
process.exit(0)
