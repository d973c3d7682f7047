/**
 * Tests Kafka's tools for the quorum, features, share groups and throttled reassignments against three nodes with authentication and ACLs.
 */
import { randomBytes } from 'node:crypto'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type Tidemark } from '../../../client/index.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { ADMIN, startSecuredCluster } from '../../support/secured-cluster.ts'
import { Program } from './program.ts'

const QUORUM = 'MetadataQuorumCommand'
const SHARE_GROUPS = 'consumer.group.ShareGroupCommand'
const REASSIGN = 'reassign.ReassignPartitionsCommand'

const MiB = 2 ** 20
const MOVED_MIB = 40
const THROTTLE = 2 * MiB

/** A user without any ACL. */
const GUEST = { user: 'guest', password: 'no permissions' }

type Credentials = typeof GUEST

/**
 * Starts three nodes and runs Kafka's cluster tools against them. Returns a description of the first failure, if any. `java` is the command
 * that runs a class. `started` receives the nodes, so that the caller can kill them if this process is interrupted.
 */
export async function driveClusterTools(
  java: readonly string[],
  directory: string,
  started: (nodes: readonly NodeProcess[]) => void,
): Promise<string | undefined> {
  mkdirSync(directory, { recursive: true })
  const cluster = await startSecuredCluster(directory, { tlsMode: 'off' })
  started(cluster.nodes)
  try {
    await using tm = await connect(cluster.addresses, { auth: ADMIN })
    await tm.admin.users.setPassword(GUEST.user, GUEST.password)
    const tools = new Tools(java, directory, cluster.addresses, ADMIN)
    await describeCluster(tools)
    await administerShareGroups(tools, tm)
    await reassign(tools, tm)
    return undefined
  } catch (error) {
    return String(error)
  } finally {
    await cluster.stop('SIGKILL')
  }
}

class Tools {
  readonly #java: readonly string[]
  readonly #directory: string
  readonly #addresses: readonly string[]
  readonly #admin: Credentials
  #runCount = 0

  constructor(java: readonly string[], directory: string, addresses: readonly string[], admin: Credentials) {
    this.#java = java
    this.#directory = directory
    this.#addresses = addresses
    this.#admin = admin
  }

  file(name: string, text: string): string {
    writeFileSync(join(this.#directory, name), text, { mode: 0o600 })
    return join(this.#directory, name)
  }

  /** Runs a tool against the next node in rotation, prints its output, and throws unless the output matches `expected`. */
  async expect(tool: string, words: readonly string[], expected: RegExp, { user, password } = this.#admin): Promise<void> {
    const jaas = `org.apache.kafka.common.security.scram.ScramLoginModule required username="${user}" password="${password}";`
    const config = this.file(
      'tool.properties',
      `security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=${jaas}\n`,
    )
    const address = this.#addresses[this.#runCount++ % this.#addresses.length] as string
    const program = new Program(
      [...this.#java, `org.apache.kafka.tools.${tool}`, '--bootstrap-server', address, '--command-config', config],
      ...words,
    )
    // Some steps expect the tool to fail.
    await program.done().catch(() => {})
    const seen = [...program.lines, program.errors].join('\n').replace(/^\s+(at |\.\.\. ).*\n/gm, '')
    console.error(`$ ${tool} ${words.join(' ')} (as ${user})\n${seen.trim()}\n`)
    if (!expected.test(seen)) throw new Error(`${tool} ${words.join(' ')}: expected ${expected}, saw ${JSON.stringify(seen)}`)
  }
}

async function describeCluster(tools: Tools): Promise<void> {
  await tools.expect(QUORUM, ['describe', '--status'], /LeaderId: +[123]\n.*HighWatermark: +[1-9].*CurrentVoters: +\[(\{"id".*){3}/s)
  await tools.expect(QUORUM, ['describe', '--replication', '--human-readable'], /ms ago\s+Leader(.*ms ago\s+Follower){2}/s)
  await tools.expect(QUORUM, ['describe', '--status'], /ClusterAuthorizationException/, GUEST)
  await tools.expect('FeatureCommand', ['describe'], /group\.version.*share\.version.*tidemark\.version/s)
}

async function administerShareGroups(tools: Tools, tm: Tidemark): Promise<void> {
  for (const topic of ['jobs', 'mails']) {
    await tm.admin.createTopic(topic, { partitions: 1 })
    await tm.producer().send(
      topic,
      ['a', 'b', 'c'].map((value) => ({ value })),
    )
  }
  const run = (words: string, expected: RegExp, user?: Credentials): Promise<void> =>
    tools.expect(SHARE_GROUPS, ['--group', 'workers', ...words.split(' ')], expected, user)
  await run('--reset-offsets --topic jobs --topic mails --to-latest --execute', /workers\s+jobs\s+0\s+3/)
  await run('--reset-offsets --all-topics --to-earliest --execute', /workers\s+mails\s+0\s+0/)
  await run('--delete-offsets --topic mails', /mails\s+Error: .*failed due to authorization failure/, GUEST)
  await run('--delete-offsets --topic mails', /mails\s+Successful/)
  await run('--describe', /^(?!.*mails).*workers\s+jobs\s+0\s+0\s+3/s)
  await run('--delete', /Deletion of requested share groups \('?workers'?\) was successful/)
  await run('--delete', /does not exist|is not a share group/)
}

async function reassign(tools: Tools, tm: Tidemark): Promise<void> {
  const [first, second] = [await planMove(tools, tm, 'first', MOVED_MIB), await planMove(tools, tm, 'second', 2)]
  await tools.expect(REASSIGN, [...second, '--execute', '--throttle', '1000'], /AuthorizationException|uthorization failed/, GUEST)
  await tools.expect(REASSIGN, [...second, '--execute', '--throttle', '1000'], /throttle limit was set to 1000 B\/s.*Successfully started/s)
  await tools.expect(REASSIGN, [...first, '--execute', '--additional', '--throttle', '1000'], /Successfully started/)
  await tools.expect(REASSIGN, [...first, '--verify'], /first-0 is still in progress/)
  await tools.expect(
    REASSIGN,
    [...second, '--cancel', '--preserve-throttles'],
    /Successfully cancelled partition reassignment for: second-0/,
  )
  await tools.expect(REASSIGN, [...first, '--execute', '--additional', '--throttle', String(THROTTLE)], /Successfully started/)
  const startMs = performance.now()
  while ((await tm.admin.cluster.reassignments()).length > 0) await sleep(50)
  const seconds = (performance.now() - startMs) / 1000
  console.error(`${MOVED_MIB} MiB at a throttle of ${THROTTLE / MiB} MiB/s took ${seconds.toFixed(1)} s after the tool had exited\n`)
  if (seconds < (0.5 * MOVED_MIB * MiB) / THROTTLE) throw new Error(`the move took only ${seconds} s: it was not throttled`)
  await tools.expect(
    REASSIGN,
    [...first, '--verify'],
    /first-0 is completed.*Clearing broker-level.*Clearing topic-level throttles[^\n]*\s*$/s,
  )
  await tools.expect('ConfigCommand', ['--describe', '--entity-type', 'brokers'], /^(?!.*throttled).*Dynamic configs for broker 3/s)
  await tools.expect(REASSIGN, [...second, '--execute', '--throttle', '1000'], /Successfully started/)
  await tools.expect(REASSIGN, [...second, '--cancel'], /Successfully cancelled.*Clearing topic-level throttles[^\n]*\s*$/s)
  await tools.expect('ConfigCommand', ['--describe', '--entity-type', 'topics'], /^(?!.*throttled).*Dynamic configs for topic second/s)
}

/** Creates and fills a topic with one replica, and returns the arguments that reassign it to another node. */
async function planMove(tools: Tools, tm: Tidemark, topic: string, mebibytes: number): Promise<string[]> {
  await tm.admin.createTopic(topic, { partitions: 1, replicas: 1 })
  const producer = tm.producer()
  for (let sent = 0; sent < 4 * mebibytes; sent++) await producer.send(topic, { value: randomBytes(MiB / 4) })
  const leader = (await tm.admin.describeTopic(topic)).partitions[0]?.leader ?? 0
  const plan = { version: 1, partitions: [{ topic, partition: 0, replicas: [(leader % 3) + 1] }] }
  return ['--reassignment-json-file', tools.file(`${topic}.json`, JSON.stringify(plan))]
}
