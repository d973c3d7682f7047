/** The two clusters of a migration on 127.0.0.1, and a shell that runs the commands of docs/start/migrating-from-kafka.md against them. */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setDefaultCACertificates } from 'node:tls'
import { connect, type ConnectOptions, type Tidemark } from '../../../client/index.ts'
import { prepareKafka, QUICK } from '../../support/apache-kafka.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import { CommandProcess, type StartedProcess } from '../../support/started-process.ts'
import { run } from '../install.ts'
import { JavaClient, javaCommand } from './java-client.ts'
import { Page } from './page.ts'
import { BROKER_SETTINGS } from './source-data.ts'

const CLI = join(import.meta.dirname, '../../../cli/tidemark.mjs')

/** The main class of each of Kafka's shell scripts. Maven provides the classes, but not the scripts that start them. */
const KAFKA_TOOLS = {
  'kafka-configs.sh': 'kafka.admin.ConfigCommand',
  'kafka-get-offsets.sh': 'org.apache.kafka.tools.GetOffsetShell',
  'connect-mirror-maker.sh': 'org.apache.kafka.connect.mirror.MirrorMaker',
}

/** The contents of the migration guide's password files. `MIRROR_PASSWORD` is the placeholder in the guide's MirrorMaker configuration. */
export const PASSWORDS = { mirror: 'MIRROR_PASSWORD', app: 'APP_PASSWORD' }

const quoted = (word: string): string => `'${word.replaceAll("'", `'\\''`)}'`

export class Environment {
  page!: Page
  cluster!: ClusterProcess
  source!: JavaClient
  /** A Java client for the tidemark cluster, authenticated as the superuser. */
  target!: JavaClient
  readonly #directory: string
  readonly #installation: string
  readonly #processes: StartedProcess[] = []

  /** Files and logs go to `directory`. `installation` has Kafka's jars. */
  constructor(directory: string, installation: string) {
    this.#directory = directory
    this.#installation = installation
  }

  async start(): Promise<void> {
    const [kafka1, cluster] = await Promise.all([this.#startKafka(), this.#startTidemark()])
    this.cluster = cluster
    this.page = new Page({ kafka1, ...Object.fromEntries(cluster.addresses.map((address, index) => [`db${index + 1}`, address])) })
    // The first request waits for the broker to start.
    this.source = this.#javaClient('kafka', [`bootstrap.servers=${kafka1}`, 'default.api.timeout.ms=300000'])
    this.target = this.#javaClient('tidemark', [
      `bootstrap.servers=${cluster.addresses.join(',')}`,
      'security.protocol=SSL',
      'ssl.truststore.type=PEM',
      `ssl.truststore.location=${this.#path('certs/ca.pem')}`,
      'ssl.keystore.type=PEM',
      `ssl.keystore.location=${this.#write('admin.keystore', this.#read('certs/admin.key') + this.#read('certs/admin.pem'))}`,
    ])
    for (const [user, password] of Object.entries(PASSWORDS)) this.#write(`${user}.password`, password)
    this.#writeTools()
  }

  /** Runs the shell commands in a section of the migration guide. Rejects if one fails. */
  follow(heading: string): Promise<string> {
    return run(this.#directory, 'bash', this.#writeScript(heading, this.page.code(heading, 'sh')))
  }

  /** Starts MirrorMaker with the configuration and the command in a section of the migration guide. */
  startMirrorMaker(heading: string): StartedProcess {
    this.#write('mm2.properties', this.page.code(heading, 'properties'))
    return this.#launch('mirror-maker', ['bash', this.#writeScript(heading, `exec ${this.page.code(heading, 'sh')}`)])
  }

  /** Connects tidemark's library, by default as the super user. */
  connect(auth?: ConnectOptions['auth']): Promise<Tidemark> {
    const ca = this.#read('certs/ca.pem')
    const admin = { tls: { ca, cert: this.#read('certs/admin.pem'), key: this.#read('certs/admin.key') } }
    return connect(this.cluster.addresses, auth === undefined ? admin : { tls: { ca }, auth })
  }

  /** Kills all started processes. It is synchronous, so that an exit handler can call it. */
  kill(): void {
    for (const process of this.#processes) if (process.isRunning) process.signal('SIGKILL')
  }

  async #startKafka(): Promise<string> {
    mkdirSync(this.#path('kafka'))
    const options = { java: QUICK, settings: BROKER_SETTINGS }
    const { port, command } = await prepareKafka(join(this.#installation, 'libraries'), this.#path('kafka'), options)
    this.#launch('kafka', command)
    return `127.0.0.1:${port}`
  }

  async #startTidemark(): Promise<ClusterProcess> {
    await run(this.#directory, process.execPath, CLI, 'cert', 'create', '--out', 'certs', '--host', '127.0.0.1')
    // Trust the test CA in this process, so that its HTTPS readiness checks succeed.
    setDefaultCACertificates([this.#read('certs/ca.pem')])
    const cluster = await ClusterProcess.prepare(this.#directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {
      TIDEMARK_TLS_CA: this.#path('certs/ca.pem'),
      TIDEMARK_TLS_CERT: this.#path('certs/node.pem'),
      TIDEMARK_TLS_KEY: this.#path('certs/node.key'),
      TIDEMARK_TLS_CLIENT_AUTH: 'want',
      TIDEMARK_AUTH_MODE: 'required',
      TIDEMARK_AUTH_CLUSTER_SECRET_FILE: this.#path('certs/cluster.secret'),
    })
    for (const [index, node] of cluster.nodes.entries()) {
      node.scheme = 'https'
      node.logPath = this.#path(`node-${index + 1}.log`)
      this.#processes.push(node)
    }
    await Promise.all(cluster.nodes.map((node) => node.start()))
    return cluster
  }

  /** Writes a wrapper script into `bin` for each program that the migration guide calls. */
  #writeTools(): void {
    const tls = ['--tls-ca', 'certs/ca.pem', '--tls-cert', 'certs/admin.pem', '--tls-key', 'certs/admin.key']
    const tools = Object.entries(KAFKA_TOOLS).map(([name, mainClass]) => [name, javaCommand(this.#installation, mainClass)] as const)
    tools.push(['tidemark', [process.execPath, CLI, '--bootstrap', this.cluster.addresses.join(','), ...tls]])
    mkdirSync(this.#path('bin'))
    for (const [name, command] of tools) this.#write(`bin/${name}`, `#!/bin/sh\nexec ${command.map(quoted).join(' ')} "$@"\n`, 0o700)
  }

  #writeScript(heading: string, commands: string): string {
    const lines = ['set -e -o pipefail', `cd ${quoted(this.#directory)}`, 'PATH=$PWD/bin:$PATH', commands]
    return this.#write(`${heading.toLowerCase().replaceAll(' ', '-')}.sh`, lines.join('\n'))
  }

  #launch(name: string, command: readonly string[]): StartedProcess {
    const started = new CommandProcess(command)
    started.logPath = this.#path(`${name}.log`)
    this.#processes.push(started)
    started.launch()
    return started
  }

  #javaClient(name: string, properties: readonly string[]): JavaClient {
    return new JavaClient(this.#installation, this.#write(`${name}.properties`, properties.join('\n')))
  }

  #path(name: string): string {
    return join(this.#directory, name)
  }

  #read(name: string): string {
    return readFileSync(this.#path(name), 'utf8')
  }

  #write(name: string, text: string, mode = 0o600): string {
    writeFileSync(this.#path(name), text, { mode })
    return this.#path(name)
  }
}
