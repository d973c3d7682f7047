/**
 * Tests unmodified Kafka clients against real nodes.
 *
 *   node scripts/run.mjs test/interop/kafka-clients/main.ts [client…] [--one] [--secure] [--three] [--tools] [--transactions] [--backlog] [--quick]
 *
 * Installs the clients and tests each against one node (`--one`), one node with TLS and authentication (`--secure`), and three nodes during
 * a failover (`--three`). With the Java client, it also runs Kafka's cluster tools against three nodes (`--tools`). `--transactions` tests
 * transactions on three nodes, and `--backlog` a topic with a backlog limit.
 *
 * By default all parts run; `--quick` is the subset for `.ci/run`. Prints a table, and exits with status 1 on a
 * failure. A client whose toolchain is not installed is reported and skipped.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import Table from 'cli-table3'
import { connect, type ConnectOptions } from '../../../client/index.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import { flagsOf, knownOf } from '../../../scripts/flags.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { backlogCommands, driveBacklog } from './backlog.ts'
import { driveClusterTools } from './cluster-tools.ts'
import { CLIENTS } from './clients.ts'
import { JAVA_3 } from './compiled-clients.ts'
import type { KafkaClient } from './contract.ts'
import { Drive, type Outcomes, type Stage, STAGES } from './drive.ts'
import { installed, MissingTool } from './install.ts'
import { driveJavaTools } from './java-tools.ts'
import { commitFromSecondProcess, driveTransactionsTool } from './java-transactions.ts'
import { SASL_SETTINGS } from './sasl-settings.ts'
import { startSecureNode } from './secure-node.ts'
import { TransactionDrive } from './transactions.ts'

const { values: flags, positionals } = flagsOf({
  allowPositionals: true,
  options: {
    one: { type: 'boolean' },
    secure: { type: 'boolean' },
    three: { type: 'boolean' },
    tools: { type: 'boolean' },
    transactions: { type: 'boolean' },
    backlog: { type: 'boolean' },
    quick: { type: 'boolean' },
  },
})

/** The clients that `--quick` tests on one node, with authentication, and during a failover. */
const QUICK = ['kcat', 'confluent-kafka', 'kafka-python', 'aiokafka']
const QUICK_SECURE = ['kcat']
const QUICK_KILLED = ['kcat']

/** The clients that `--backlog` tests unless others are named. */
const BACKLOG = ['java', 'confluent-kafka', 'kafkajs']

const ONE = 'one node'
const SECURE = 'one, TLS and SASL'
const THREE = 'three, one killed'

interface Client {
  readonly client: KafkaClient
  /** The command that starts the client's test program, or the error if its installation failed. */
  readonly program: readonly string[] | Error
}

const names = knownOf(
  'client',
  positionals,
  CLIENTS.map(({ name }) => name),
)
const directory = mkdtempSync(join(tmpdir(), 'tidemark-kafka-clients-'))
const nodes: NodeProcess[] = []
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
process.on('exit', () => {
  for (const node of nodes) if (node.isRunning) node.signal('SIGKILL')
  rmSync(directory, { recursive: true, force: true })
})

const table = new Table({ head: ['client', 'version', 'nodes', ...STAGES], style: { head: [], border: [] } })
const differences: string[] = []
const clients = await Promise.all(chosen().map(prepare))
const isAll = !flags.one && !flags.secure && !flags.three && !flags.tools && !flags.transactions && !flags.backlog
if (isAll || flags.one) await driveAll(ONE, [await NodeProcess.start(join(directory, 'one'))], clients)
if (isAll || flags.secure) await driveSecure(clients.filter(logsIn))
if (isAll || flags.three) await driveAll(THREE, (await ClusterProcess.start(join(directory, 'three'))).nodes, clients.filter(isKilled))
if (isAll || flags.tools) await driveTools()
if ((isAll && !flags.quick) || flags.transactions) await driveTransactions()
if ((isAll && !flags.quick) || flags.backlog) await driveBacklogs()
if (table.length > 0) console.log(table.toString())
for (const difference of differences) console.log(difference)
if (differences.length > 0) process.exitCode = 1

function chosen(): readonly KafkaClient[] {
  if (names.length > 0) return CLIENTS.filter(({ name }) => names.includes(name))
  return flags.quick ? CLIENTS.filter(({ name }) => QUICK.includes(name)) : CLIENTS
}

function isKilled({ client }: Client): boolean {
  return flags.quick !== true || QUICK_KILLED.includes(client.name)
}

function logsIn({ client }: Client): boolean {
  return client.name in SASL_SETTINGS && (flags.quick !== true || QUICK_SECURE.includes(client.name))
}

async function prepare(client: KafkaClient): Promise<Client> {
  try {
    return { client, program: client.program(await installed(client)) }
  } catch (error) {
    return { client, program: error as Error }
  }
}

/** The command that runs a class from Kafka's jars: the Java client's command without its main class. */
function javaCommand(driven: readonly Client[]): readonly string[] | undefined {
  const program = driven.find(({ client }) => client.name === 'java')?.program
  return program === undefined || program instanceof Error ? undefined : program.slice(0, -1)
}

async function driveTools(): Promise<void> {
  const java = javaCommand(clients)
  if (java === undefined) return
  const difference = await driveClusterTools(java, join(directory, 'tools'), (started) => nodes.push(...started))
  if (difference === undefined) console.error("Kafka's cluster tools, three nodes: ok")
  else reportDifference(`Kafka's cluster tools, three nodes: ${difference}`)
}

async function driveTransactions(): Promise<void> {
  const chosenOnes = clients.filter(({ client }) => client.can.includes('transactions'))
  if (chosenOnes.length === 0) return
  // Java goes first, so that its first transaction is also the cluster's.
  const [java, others] = [chosenOnes.filter(isJava), chosenOnes.filter((one) => !isJava(one))]
  const driven = [...java, ...(java.length > 0 ? [await prepare(JAVA_3)] : []), ...others]
  const cluster = await ClusterProcess.start(join(directory, 'transactions'))
  nodes.push(...cluster.nodes)
  const tm = await connect(cluster.addresses)
  for (const { client, program } of driven) {
    const check = async (what: string, run: () => Promise<void>): Promise<void> => {
      const title = `${client.name} ${client.version}, ${what}`
      await run().then(
        () => console.log(`${title}: ok`),
        (error: unknown) => reportDifference(`${title}: ${String(error)}`),
      )
    }
    if (program instanceof Error) {
      note(client, 'transactions', program)
      continue
    }
    const setting = isJava({ client }) ? { tm, java: program.slice(0, -1), bootstrap: cluster.addresses.join() } : undefined
    if (setting)
      await check('commit from a second process', () => commitFromSecondProcess(setting, `${client.name}-sink`, client !== JAVA_3))
    if (setting && client !== JAVA_3) await check('kafka-transactions.sh', () => driveTransactionsTool(setting))
    const words = setting ? [...setting.java, 'Transactions'] : program
    await check('exactly-once copy', () => TransactionDrive.run(tm, cluster.nodes, words, client.name))
  }
  await tm.close()
  await cluster.stop()
}

async function driveBacklogs(): Promise<void> {
  const driven = clients.filter(({ client }) => BACKLOG.includes(client.name) || (flags.backlog && names.length > 0))
  if (driven.length === 0) return
  const cluster = await ClusterProcess.start(join(directory, 'backlog'))
  nodes.push(...cluster.nodes)
  const tm = await connect(cluster.addresses)
  for (const { client, program } of driven) {
    if (program instanceof Error) note(client, 'backlog', program)
    else
      for (const command of backlogCommands(client.name)) {
        const title = `${client.name} ${client.version}, backlog, ${command.join(' ')}`
        await driveBacklog(tm, cluster.nodes, program, command, title.replace(/\W+/g, '-')).then(
          (summary) => console.log(`${title}: ok, ${summary}`),
          (error: unknown) => reportDifference(`${title}: ${String(error)}`),
        )
      }
  }
  await tm.close()
  await cluster.stop()
}

function isJava({ client }: Pick<Client, 'client'>): boolean {
  return client.name.startsWith('java')
}

async function driveSecure(driven: readonly Client[]): Promise<void> {
  if (driven.length === 0) return
  const own = join(directory, 'secure')
  const secure = await startSecureNode(own)
  nodes.push(secure.node)
  const java = javaCommand(driven)
  if (java !== undefined) {
    const difference = await driveJavaTools(java, secure, own)
    if (difference !== undefined) reportDifference(`Kafka's tools, ${SECURE}: ${difference}`)
  }
  const withLogIn = driven.map(({ client, program }) => {
    const variables = Object.entries(SASL_SETTINGS[client.name]?.environment(secure) ?? {}).map(([name, value]) => `${name}=${value}`)
    return { client, program: program instanceof Error ? program : ['env', ...variables, ...program] }
  })
  await driveAll(SECURE, [secure.node], withLogIn, secure.options)
}

async function driveAll(
  how: string,
  started: readonly NodeProcess[],
  driven: readonly Client[],
  options: ConnectOptions = {},
): Promise<void> {
  nodes.push(...started)
  for (const { client, program } of driven) {
    const begunMs = performance.now()
    note(client, how, program instanceof Error ? program : await Drive.run(client, program, started, options))
    console.error(`${client.name}, ${how}: ${((performance.now() - begunMs) / 1000).toFixed(1)} s`)
  }
  await Promise.all(started.map((node) => node.stop()))
}

function note(client: KafkaClient, how: string, result: Outcomes | Error): void {
  const about = [client.name, client.version, how]
  if (result instanceof MissingTool) return void table.push([...about, { colSpan: STAGES.length, content: result.message }])
  if (result instanceof Error) {
    reportDifference(`${client.name} cannot be installed: ${result.message}`)
    return void table.push([...about, { colSpan: STAGES.length, content: 'not installed' }])
  }
  table.push([...about, ...STAGES.map((stage) => cellOf(result, stage))])
  for (const [stage, difference] of result)
    if (difference !== undefined) reportDifference(`${client.name}, ${how}, ${stage}: ${difference}`)
}

/** Prints a failure immediately, and keeps it for the summary below the table. */
function reportDifference(text: string): void {
  console.error(text)
  differences.push(text)
}

function cellOf(outcomes: Outcomes, stage: Stage): string {
  if (!outcomes.has(stage)) return ''
  return outcomes.get(stage) === undefined ? 'ok' : 'DIFFERS'
}
