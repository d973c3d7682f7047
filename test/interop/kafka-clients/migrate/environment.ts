/** The two clusters of a migration on 127.0.0.1, and a shell that runs the commands of docs/start/migrating-from-kafka.md against them. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { connect, type Tidemark } from '../../../../client/index.ts'
import { prepareKafkaCluster, QUICK } from '../../../support/apache-kafka.ts'
import type { ClusterProcess } from '../../../support/cluster-process.ts'
import { freePort } from '../../../support/node-process.ts'
import { PROGRAM } from '../../../support/program.ts'
import { ADMIN, authority, caFileIn, certificate, startSecuredCluster, writeSecret } from '../../../support/secured-cluster.ts'
import { CommandProcess, type StartedProcess } from '../../../support/started-process.ts'
import { run } from '../install.ts'
import { settingsOfJava } from '../sasl-settings.ts'
import { installKafka, type JavaClient, javaCommand, NEWEST_KAFKA, startJavaClients } from './java-client.ts'
import { Page } from './page.ts'
import { eventually } from './progress.ts'
import { BROKER_SETTINGS } from './source-data.ts'

/** The main class of each of Kafka's shell scripts. Maven provides the classes, but not the scripts that start them. */
const KAFKA_TOOLS = { 'kafka-acls.sh': 'org.apache.kafka.tools.AclCommand' }

/** The users of Kafka. */
export const PASSWORDS = { admin: ADMIN.password, mirror: 'MIRROR_PASSWORD', app: 'APP_PASSWORD' }

export type Side = 'kafka' | 'tidemark'
type User = keyof typeof PASSWORDS

const quoted = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`

export class Environment {
  readonly directory: string
  /** The bootstrap addresses, which require TLS and SASL. */
  readonly servers: Record<Side, string> = { kafka: '', tidemark: '' }
  brokers: readonly CommandProcess[] = []
  cluster!: ClusterProcess
  /** A superuser's client for Kafka. It retries failed requests, because Kafka is not under test. */
  source!: JavaClient
  /** A superuser's client for tidemark. */
  target!: JavaClient
  readonly #processes: StartedProcess[] = []
  #installation = ''
  #clientOf!: (properties: string) => JavaClient

  /** Files and logs go to `directory`. */
  constructor(directory: string) {
    this.directory = directory
  }

  async startKafka(version: string, brokerCount: number): Promise<void> {
    this.#installation = await installKafka(NEWEST_KAFKA)
    const libraries = join(await installKafka(version), 'libraries')
    const directories = Array.from({ length: brokerCount }, (_, at) => join(this.directory, `kafka-${at + 1}`))
    for (const directory of directories) mkdirSync(directory)
    const saslPorts = await Promise.all(directories.map(() => freePort()))
    const java = [...QUICK, '-Dorg.slf4j.simpleLogger.defaultLogLevel=warn']
    const prepared = await prepareKafkaCluster(libraries, directories, { java, saslPorts, settings: this.#brokerSettings(brokerCount) })
    this.brokers = prepared.map(({ command }, at) => this.launch(`kafka-${at + 1}`, command))
    this.servers.kafka = saslPorts.map((port) => `127.0.0.1:${port}`).join()
    this.#clientOf = startJavaClients(this.#installation, join(this.directory, 'java-client.log'))
    const plaintext = prepared.map(({ port }) => `127.0.0.1:${port}`).join()
    const client = this.#clientOf(this.write('plaintext.properties', `bootstrap.servers=${plaintext}`))
    this.source = (type, request) => eventually(() => client(type, request))
    for (const [user, password] of Object.entries(PASSWORDS)) await this.source('createUser', { user, password })
  }

  async startTidemark(): Promise<void> {
    this.cluster = await startSecuredCluster(this.directory, {
      environment: { TIDEMARK_COMPACTION_CHECK: '1s' },
      prepare: (node, nodeId) => {
        node.logPath = join(this.directory, `node-${nodeId}.log`)
        this.#processes.push(node)
      },
    })
    this.servers.tidemark = this.cluster.addresses.join()
    this.target = this.client('tidemark', 'admin')
  }

  /** The Java client settings of a user, which are the same for both clusters. */
  credentials(user: User): string {
    return settingsOfJava('SCRAM-SHA-512', user, PASSWORDS[user], { authority: caFileIn(this.directory) })
  }

  client(side: Side, user: User): JavaClient {
    return this.#clientOf(this.write(`${side}-${user}.properties`, `bootstrap.servers=${this.servers[side]}\n${this.credentials(user)}`))
  }

  /** Connects tidemark's library. */
  connect(user: User): Promise<Tidemark> {
    return connect(this.cluster.addresses, { tls: { ca: authority.cert }, auth: { user, password: PASSWORDS[user] } })
  }

  /** Runs the shell commands in a section of the migration guide, and returns their output. Rejects if one fails. */
  follow(heading: string): Promise<string> {
    const variables = [`BOOTSTRAP=${this.servers.tidemark}`, 'TLS_CA=ca.pem', 'USER=admin', 'PASSWORD_FILE=admin.password']
    const tools = Object.entries(KAFKA_TOOLS).map(([name, mainClass]) => [name, javaCommand(this.#installation, mainClass)] as const)
    tools.push(['tidemark', ['env', ...variables.map((variable) => `TIDEMARK_${variable}`), process.execPath, PROGRAM]])
    const functions = tools.map(([name, command]) => `${name}() { ${command.map(quoted).join(' ')} "$@"; }`)
    const script = ['set -e -o pipefail', ...functions, new Page({ kafka1: this.servers.kafka }).code(heading)].join('\n')
    return run(this.directory, 'bash', this.write(`${heading.toLowerCase().replaceAll(' ', '-')}.sh`, script))
  }

  launch(name: string, command: readonly string[]): CommandProcess {
    const started = new CommandProcess(command)
    started.logPath = join(this.directory, `${name}.log`)
    this.#processes.push(started)
    started.launch()
    return started
  }

  /** Writes a file, and returns its path. */
  write(name: string, text: string): string {
    return writeSecret(join(this.directory, name), text)
  }

  /** Kills all started processes. It is synchronous, so that an exit handler can call it. */
  kill(): void {
    for (const process of this.#processes) if (process.isRunning) process.signal('SIGKILL')
  }

  #brokerSettings(brokerCount: number): string[] {
    const { key, cert } = certificate()
    return [
      ...BROKER_SETTINGS,
      `default.replication.factor=${brokerCount}`,
      `transaction.state.log.replication.factor=${brokerCount}`,
      `transaction.state.log.min.isr=${Math.min(2, brokerCount)}`,
      `min.insync.replicas=${Math.min(2, brokerCount)}`,
      'initial.broker.registration.timeout.ms=600000',
      'listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL',
      'ssl.keystore.type=PEM',
      `ssl.keystore.location=${this.write('kafka.keystore', key + cert)}`,
      'sasl.enabled.mechanisms=SCRAM-SHA-512',
      'listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;',
      'authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer',
      // The brokers and `source` use the plaintext listener.
      'super.users=User:ANONYMOUS;User:admin',
    ]
  }
}
