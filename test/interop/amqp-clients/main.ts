/**
 * Installs unmodified AMQP clients, and tests their features on one node and on three nodes with TLS and ACLs. Then kills their workers
 * and each of the three nodes. Needs Python with pip, Java 17 with Maven, and PHP with Symfony Messenger (`.ci/install-tools`).
 *
 *   node scripts/run.mjs test/interop/amqp-clients/main.ts [--quick] [CLIENT...]
 *
 * `--quick` tests amqplib, pika, Celery and Symfony on three nodes, and crashes only with amqplib.
 * The first failure ends the run with status 1, and keeps the nodes' logs.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { flagsOf, knownOf } from '../../../scripts/flags.ts'
import { installed } from '../kafka-clients/install.ts'
import { Program } from '../kafka-clients/program.ts'
import { SECOND_VHOST, startAmqpCluster, startAmqpNode } from '../../support/amqp-servers.ts'
import { caFileIn } from '../../support/secured-cluster.ts'
import { amqplib, CLIENTS, QUICK_CLIENTS } from './clients.ts'
import { checkCrashes } from './crashes.ts'

const { positionals: names, values } = flagsOf({ allowPositionals: true, options: { quick: { type: 'boolean', default: false } } })
const clients = values.quick ? QUICK_CLIENTS : CLIENTS
const known = clients.map(({ name }) => name)
knownOf('client', names, known)

const directory = mkdtempSync(join(tmpdir(), 'tidemark-amqp-clients-'))
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
process.on('exit', (status) => {
  if (status === 0) rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
  else console.log(`the data and the logs are in ${directory}`)
})

const cluster = await startAmqpCluster(directory)
const topologies = { ...(!values.quick && { 'one node': [await startAmqpNode(directory)] }), 'three secured nodes': cluster.urls }
const crashCommands = new Map<string, readonly string[]>()
for (const client of clients) {
  const { name, version } = client
  if (names.length > 0 && !names.includes(name)) continue
  const program = await client.prepare(await installed({ ...client, name: `amqp-${name}` }), caFileIn(directory))
  // Two versions of a client use the same queue names.
  const virtualHost = name.endsWith('-oldest') ? `/${SECOND_VHOST}` : ''
  const commandFor = (urls: readonly string[]) => ['env', `AMQP_URLS=${urls.map((url) => url + virtualHost).join(' ')}`, ...program]
  console.log(`${name} (${version})`)
  for (const [topology, urls] of Object.entries(topologies))
    console.log(`  passed on ${topology}: ${(await new Program(commandFor(urls), 'check').done()).join(', ')}`)
  if (!values.quick || client === amqplib) crashCommands.set(name, commandFor(cluster.urls))
}
await checkCrashes(cluster.nodes, crashCommands)
process.exit(0)
