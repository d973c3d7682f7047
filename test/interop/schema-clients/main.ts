/**
 * Installs unmodified schema registry clients, and tests them against three nodes with TLS, passwords and ACLs. They and our codecs write
 * Avro, JSON Schema and Protobuf records whose schemas have references. Then each reads all records, and so does the HTTP API.
 *
 *   node scripts/run.mjs test/interop/schema-clients/main.ts [--quick] [--keep] [confluent-python] [kafkajs] [confluent-js] [franz-go]
 *
 * `--quick` runs only the first two, which need Python with pip, and npm. franz-go needs Go. The exit status is 1 if a read fails, or if a
 * known limitation no longer applies. A failure or `--keep` keeps the data and the logs.
 */
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { connect } from '../../../client/index.ts'
import { flagsOf, knownOf } from '../../../scripts/flags.ts'
import { installed, run } from '../kafka-clients/install.ts'
import { startCluster } from '../sqs-clients/cluster.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { CASES, knownLimitation, SCHEMAS } from './cases.ts'
import { CLIENTS, QUICK_CLIENTS } from './clients.ts'
import { type Access, externalClient, httpReader, ownCodecs, type Participant, type Sample } from './participants.ts'

const BUF = join(import.meta.dirname, '../../../node_modules/.bin/buf')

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

const directory = mkdtempSync(join(tmpdir(), 'tidemark-schema-clients-'))
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
process.on('exit', (status) => {
  if (status === 0 && !flags.keep) rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
  else console.log(`the data and the logs are in ${directory}`)
})

const descriptorsFile = join(directory, 'descriptors.binpb')
const [{ nodes, admin, caFile }, commands] = await Promise.all([
  startCluster(directory),
  // The Kafka clients of the same names have their own installations.
  Promise.all(clients.map(async (client) => client.program(await installed({ ...client, name: `${client.name}-registry` })))),
  run(SCHEMAS, BUF, 'build', '--as-file-descriptor-set', '--exclude-source-info', '-o', descriptorsFile),
])
const participants = new Map<string, Participant>()

/** Creates a user who may read all records, but write only its own. Participants use the nodes in turn. */
async function add(user: string, create: (access: Access) => Participant): Promise<void> {
  const password = randomBytes(16).toString('hex')
  const subjects = [`shop.${user}.*`, ...new Set(CASES.map(({ reference }) => reference.name))]
  // kafkajs sets the compatibility level of each new subject.
  const operations = ['read', 'write', ...(user === 'kafkajs' ? (['describe-configs', 'alter-configs'] as const) : [])] as const
  await admin.users.setPassword(user, password)
  await admin.rules.add([
    { user, operation: 'read', topic: 'shop.*' },
    { user, operation: 'read', subject: 'shop.*' },
    { user, operation: 'write', topic: `shop.${user}.*` },
    ...subjects.flatMap((subject) => operations.map((operation) => ({ user, operation, subject }))),
  ])
  const { address } = nodes[participants.size % nodes.length] as NodeProcess
  const tm = await connect(address, { auth: { user, password }, tls: { ca: readFileSync(caFile) } })
  participants.set(user, create({ url: `https://${address}`, user, password, caFile, descriptorsFile, tm }))
}

await add('tidemark', (access) => ownCodecs(access, 'generated'))
await add('tidemark-text', (access) => ownCodecs(access, 'text'))
for (const [at, { name }] of clients.entries()) await add(name, (access) => externalClient(commands[at] as string[], access))
await add('http', httpReader)

const samples: (Sample & { readonly writer: string })[] = []
for (const [writer, participant] of participants) {
  if (participant.write === undefined) continue
  const own = CASES.map((one) => ({ ...one, writer, topic: `shop.${writer}.${one.name}` }))
  await Promise.all(own.map(({ topic }) => admin.createTopic(topic, { partitions: 1 })))
  await participant.write(own)
  samples.push(...own)
}

let failures = 0
for (const [reader, participant] of participants) {
  const responses = await participant.read(samples)
  const areRead = samples.map(({ value }, at) => isDeepStrictEqual(responses[at]?.result, value))
  console.log(`${reader} read ${areRead.filter(Boolean).length} of ${samples.length} records`)
  for (const [at, sample] of samples.entries()) {
    const limitation = knownLimitation(sample, sample.writer, reader)
    if (areRead[at] !== (limitation === undefined)) {
      failures++
      console.log(`  FAILED ${sample.topic}: got ${JSON.stringify(responses[at])}, expected: ${limitation ?? JSON.stringify(sample.value)}`)
    } else if (limitation !== undefined) console.log(`  known limitation, ${sample.topic}: ${limitation}`)
  }
}
process.exit(failures === 0 ? 0 : 1)
