/**
 * Installs unmodified AMQP clients, and tests them against three nodes with TLS and ACLs. Needs Python with pip.
 *
 *   node scripts/run.mjs test/amqp-clients/main.ts [pika] [celery] [celery-oldest] [amqplib]
 *
 * The first failure ends the run with status 1, and keeps the nodes' logs.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { flagsOf, knownOf } from '../../scripts/flags.ts'
import { installed, pipInstall, pythonCommand } from '../kafka-clients/install.ts'
import { Program } from '../kafka-clients/program.ts'
import { startAmqpCluster } from '../support/amqp-servers.ts'
import { caFileIn } from '../support/secured-cluster.ts'
import { checkNodeCrashes } from './node-crashes.ts'

const CLIENTS = {
  pika: { program: 'run_pika.py', packages: ['pika==1.3.2'] },
  celery: { program: 'run_celery.py', packages: ['celery==5.7.0', 'kombu==5.7.0', 'amqp==5.4.2'] },
  'celery-oldest': { program: 'run_celery.py', packages: ['celery==5.4.0', 'kombu==5.4.2', 'amqp==5.2.0'] },
}

const { positionals: names } = flagsOf({ allowPositionals: true, options: {} })
knownOf('client', names, [...Object.keys(CLIENTS), 'amqplib'])

const directory = mkdtempSync(join(tmpdir(), 'tidemark-amqp-clients-'))
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
process.on('exit', (status) => {
  if (status === 0) rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
  else console.log(`the data and the logs are in ${directory}`)
})

const { nodes, urls } = await startAmqpCluster(directory)
const environment = ['env', `AMQP_URL=${urls[0]}`, `WORKER_URL=${urls.at(-1)}`, `SSL_CERT_FILE=${caFileIn(directory)}`]
for (const [name, { program, packages }] of Object.entries(CLIENTS)) {
  if (names.length > 0 && !names.includes(name)) continue
  const version = packages.join(' ')
  const path = await installed({ name: `amqp-${name}`, version, install: (target) => pipInstall(target, ...packages) })
  const checks = await new Program([...environment, ...pythonCommand(path)], join(import.meta.dirname, program)).done()
  console.log(`${version} passed: ${checks.join(', ')}`)
}
if (names.length === 0 || names.includes('amqplib')) console.log(`amqplib passed: ${await checkNodeCrashes(nodes, urls)}`)
process.exit(0)
