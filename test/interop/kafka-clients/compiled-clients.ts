/** The clients whose programs are compiled: Go, Java and Rust. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import type { KafkaClient } from './contract.ts'
import { run } from './install.ts'

const here = import.meta.dirname

/** Defines a Go client, whose test program is in `go/<name>/`. */
function goClient(name: string, version: string, module: string, isIdempotent: boolean): KafkaClient {
  return {
    name,
    version,
    can: ['group', 'admin'],
    isIdempotent,
    sources: ['go/contract', `go/${name}`],
    async install(directory) {
      cpSync(join(here, 'go'), directory, { recursive: true })
      await run(directory, 'go', 'mod', 'init', 'tidemark/kafka-clients')
      await run(directory, 'go', 'get', `${module}@v${version}`, `./${name}`)
      await run(directory, 'go', 'build', '-o', 'program', `./${name}`)
    },
    program: (directory) => [join(directory, 'program')],
  }
}

const java: KafkaClient = {
  name: 'java',
  version: '4.4.0',
  can: ['group', 'share', 'admin', 'transactions'],
  isIdempotent: true,
  sources: ['java'],
  async install(directory) {
    cpSync(join(here, 'java'), directory, { recursive: true })
    await run(directory, 'mvn', '-q', '-B', `-Dkafka=${this.version}`, 'dependency:copy-dependencies', '-DoutputDirectory=libraries')
    await run(directory, 'javac', '-cp', 'libraries/*', 'Client.java', 'Transactions.java')
  },
  program: (directory) => [
    'java',
    '-XX:TieredStopAtLevel=1',
    '-Dorg.slf4j.simpleLogger.defaultLogLevel=warn',
    '-cp',
    `${directory}:${join(directory, 'libraries/*')}`,
    'Client',
  ],
}

/** The last Java client that uses the classic transaction protocol. It has only the program `Transactions`. */
export const JAVA_3: KafkaClient = {
  ...java,
  name: 'java-3',
  version: '3.9.1',
  can: ['transactions'],
  async install(directory) {
    cpSync(join(here, 'java/Transactions.java'), join(directory, 'Transactions.java'))
    for (const artifact of [
      `org.apache.kafka:kafka-clients:${this.version}`,
      'org.slf4j:slf4j-api:1.7.36',
      'org.slf4j:slf4j-simple:1.7.36',
    ])
      await run(directory, 'mvn', '-q', '-B', 'dependency:copy', `-Dartifact=${artifact}`, '-DoutputDirectory=libraries')
    await run(directory, 'javac', '-cp', 'libraries/*', 'Transactions.java')
  },
}

const rskafka: KafkaClient = {
  name: 'rskafka',
  version: '0.6.0',
  can: ['admin'],
  isIdempotent: false,
  sources: ['rust'],
  async install(directory) {
    await run(directory, 'cargo', 'init', '--vcs', 'none', '--name', 'program')
    cpSync(join(here, 'rust/rskafka.rs'), join(directory, 'src/main.rs'))
    await run(directory, 'cargo', 'add', `rskafka@${this.version}`, '--no-default-features')
    await run(directory, 'cargo', 'add', 'tokio', '--features', 'macros,rt-multi-thread,sync')
    await run(directory, 'cargo', 'add', 'chrono', '--no-default-features', '--features', 'now')
    await run(directory, 'cargo', 'build')
  },
  program: (directory) => [join(directory, 'target/debug/program')],
}

export const COMPILED_CLIENTS: readonly KafkaClient[] = [
  { ...goClient('franz-go', '1.22.4', 'github.com/twmb/franz-go', true), can: ['group', 'admin', 'transactions'] },
  goClient('sarama', '1.62.0', 'github.com/IBM/sarama', true),
  goClient('kafka-go', '0.4.51', 'github.com/segmentio/kafka-go', false),
  java,
  rskafka,
]
