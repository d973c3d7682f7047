/** Apache Kafka brokers in KRaft mode, and Kafka's performance tools as the client for both Kafka and tidemark. */
import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { type KafkaOptions, prepareKafka, prepareKafkaCluster } from '../../../test/support/apache-kafka.ts'
import { valuesOf } from '../workload.ts'
import { type Client, type ClusterOptions, type Launch, outputOf, type Peer, ServerProcess } from './peer.ts'

const libraries = join(import.meta.dirname, 'kafka')
/** The JVM options and heap sizes that Kafka's start scripts set. */
export const JAVA = ['-server', '-XX:+UseG1GC', '-XX:MaxGCPauseMillis=20', '-XX:InitiatingHeapOccupancyPercent=35']
const BROKER_HEAP = ['-Xmx1G', '-Xms1G']
const TOOLS_HEAP = ['-Xmx512M']
/** The timeout for Kafka's consumer performance tool. Its default of ten seconds is too short on a busy machine. */
const READ_TIMEOUT_MS = 120_000
const ERROR_CHARACTERS_MAX = 4000

export const kafka: Peer = {
  name: 'Apache Kafka',
  version() {
    if (!existsSync(libraries) || outputOf('java', '-version') === undefined) return undefined
    return readdirSync(libraries).flatMap((name) => /^kafka_[\d.]+-([\d.]+)\.jar$/.exec(name)?.[1] ?? [])[0]
  },
  syncing: 'log.flush.interval.messages=1',
  async prepare(directory, isDurable) {
    const settings = [
      // Exclude two effects from the measurement: the initial rebalance delay, and writeback of the files of deleted topics.
      'group.initial.rebalance.delay.ms=0',
      'log.segment.delete.delay.ms=0',
      'transaction.state.log.replication.factor=1',
      'transaction.state.log.min.isr=1',
      ...(isDurable ? ['log.flush.interval.messages=1'] : []),
    ]
    const { port, command } = await prepareKafka(libraries, directory, { java: [...JAVA, ...BROKER_HEAP], settings })
    return { port, start: () => new ServerProcess(...command) }
  },
}

export type KafkaClusterOptions = ClusterOptions & Partial<Pick<KafkaOptions, 'settings' | 'formatArguments'>>

/** Prepares a cluster with default settings and one node in each of `directories`. */
export async function kafkaNodes(
  directories: readonly string[],
  { environment = [], ...options }: KafkaClusterOptions = {},
): Promise<Launch[]> {
  for (const directory of directories) mkdirSync(directory, { recursive: true })
  const settings = ['log.segment.delete.delay.ms=0', ...(options.settings ?? [])]
  const nodes = await prepareKafkaCluster(libraries, directories, { java: [...JAVA, ...BROKER_HEAP], ...options, settings })
  return nodes.map(({ port, command }) => ({ port, start: () => new ServerProcess('env', ...environment, ...command) }))
}

/** A Java program of this directory that reads commands from standard input. It runs for the whole benchmark, so that it is warm. */
export class JavaProgram {
  readonly #child: ChildProcess
  readonly #lines: AsyncIterator<string>
  #errors = ''

  constructor(file: string, jarDirectory: string = libraries) {
    this.#child = spawn('java', [...JAVA, ...TOOLS_HEAP, '-cp', join(jarDirectory, '*'), join(import.meta.dirname, file)])
    this.#child.stderr?.on('data', (chunk: Buffer) => {
      this.#errors = `${this.#errors}${chunk.toString()}`.slice(-ERROR_CHARACTERS_MAX)
    })
    this.#lines = createInterface(this.#child.stdout as NodeJS.ReadableStream)[Symbol.asyncIterator]()
    process.once('exit', () => this.#child.kill('SIGKILL'))
  }

  /** Sends a command, and returns its output. */
  async run(...words: readonly (string | number)[]): Promise<string> {
    this.#child.stdin?.write(`${words.join(' ')}\n`)
    const text: string[] = []
    for (;;) {
      const { value: line, done: isEnded } = await this.#lines.next()
      if (line === 'done') return text.join('\n')
      if (isEnded === true || line === 'failed') throw new Error(`${words.join(' ')}: ${text.join('\n')}\n${this.#errors}`)
      text.push(line as string)
    }
  }

  close(): void {
    this.#child.stdin?.end()
  }
}

/** Kafka's performance tools, run by `KafkaTools.java`. */
export class KafkaTools {
  readonly #program = new JavaProgram('KafkaTools.java')
  readonly #directory: string

  /** Starts the Java process. `directory` holds the payload files. */
  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * Returns a benchmark client for the server on `port`. `settings` returns the settings for new topics, given whether writes must be
   * fsynced before they are acknowledged.
   */
  client(port: number, settings: (isDurable: boolean) => readonly string[] = () => []): Client {
    const server = `127.0.0.1:${port}`
    const from = ['--bootstrap-server', server]
    return {
      createTopic: (topic, isDurable) => this.#program.run('create', server, topic, ...settings(isDurable)),
      deleteTopic: (topic) => this.#program.run('delete', server, topic),
      produce: async (topic, { recordBytes, batchBytes, recordCount, transactionMs }) => {
        const records = ['--topic', topic, '--num-records', recordCount, '--payload-file', this.#payloadFile(recordBytes)]
        if (transactionMs !== undefined) records.push('--transaction-duration-ms', transactionMs)
        const text = await this.#program.run(
          'produce',
          ...from,
          ...records,
          '--throughput',
          -1,
          '--command-property',
          `batch.size=${batchBytes}`,
        )
        return numberIn(text, / records sent, ([\d.]+) records\/sec.*$/)
      },
      consume: async (topic, { recordCount }) => {
        const text = await this.#program.run(
          'consume',
          ...from,
          '--topic',
          topic,
          '--num-records',
          recordCount,
          '--hide-header',
          '--timeout',
          READ_TIMEOUT_MS,
        )
        // The last column is records/s, excluding the time of the rebalance.
        return numberIn(text, /, ([\d.]+)$/)
      },
      send: async (topic, count) => numberIn(await this.#program.run('send', server, topic, count, 1024), /^([\d.]+)$/),
      close: () => {},
    }
  }

  close(): void {
    this.#program.close()
  }

  #payloadFile(recordBytes: number): string {
    const file = join(this.#directory, `values-${recordBytes}`)
    if (!existsSync(file)) writeFileSync(file, valuesOf(recordBytes).join('\n'))
    return file
  }
}

function numberIn(text: string, pattern: RegExp): number {
  const found = pattern.exec(text)?.[1]
  if (found === undefined) throw new Error(`no ${pattern} in ${text}`)
  return Number(found)
}
