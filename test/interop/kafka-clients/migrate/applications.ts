/**
 * Two applications that depend on unchanged offsets: an exactly-once word count with Kafka Streams, and a consumer that stores its offsets
 * in PostgreSQL. Their settings for the two clusters differ only in the bootstrap address.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { QUICK } from '../../../support/apache-kafka.ts'
import type { CommandProcess } from '../../../support/started-process.ts'
import { installStreams } from '../streams/application.ts'
import { compareCounts, readText } from '../streams/text.ts'
import type { Environment, Side } from './environment.ts'
import type { JavaClient } from './java-client.ts'
import { eventually, log } from './progress.ts'
import { payment } from './source-data.ts'

const WORDS_PER_WRITE = 2000
const PARTITIONS = 2

const STREAMS_SETTINGS = [
  // Streams then deletes repartition records that the mirror has not copied yet.
  'repartition.purge.interval.ms=500',
  // A timeout on a busy machine would discard the local state.
  'transaction.timeout.ms=120000',
  'session.timeout.ms=120000',
]

export class WordCount {
  readonly #environment: Environment
  /** The input so far. */
  #text = readText(WORDS_PER_WRITE)
  #writtenLines = 0
  #process: CommandProcess | undefined

  constructor(environment: Environment) {
    this.#environment = environment
  }

  async createTopics(): Promise<void> {
    for (const topic of ['lines', 'counts']) await this.#environment.source('create', { topic, partitions: PARTITIONS, settings: {} })
  }

  async start(side: Side): Promise<void> {
    const environment = this.#environment
    const { directory, servers } = environment
    const properties = environment.write('streams.properties', environment.credentials('app') + STREAMS_SETTINGS.join('\n'))
    const java = ['java', ...QUICK, `-Djava.io.tmpdir=${directory}`, ...(await installStreams())]
    const words = ['WordCount', servers[side], 'count', 'exactly_once_v2', join(directory, 'streams-state'), properties]
    this.#process = environment.launch(`streams-on-${side}`, [...java, ...words])
  }

  async stop(): Promise<void> {
    await this.#process?.stop()
  }

  async writeInput(client: JavaClient): Promise<void> {
    this.#text = readText(this.#text.wordCount + WORDS_PER_WRITE)
    const values = this.#text.lines.slice(this.#writtenLines).map((line) => Buffer.from(line).toString('base64'))
    this.#writtenLines = this.#text.lines.length
    const records = values.map((value) => ({ key: value, value }))
    await client('produce', { topic: 'lines', records, compression: 'none', transaction: 'commit' })
  }

  /** Waits for the output, which must count each word of the input from 1 to its total. */
  async checkOutput(client: JavaClient): Promise<void> {
    const output = await eventually(async () => {
      const records = (await client('read', { topic: 'counts', isolation: 'read_committed' })).flat()
      assert.ok(records.length >= this.#text.wordCount, `Streams has counted ${records.length} of ${this.#text.wordCount} words`)
      return records.map(({ key, value }) => `${atob(key ?? '')} ${atob(value ?? '')}`)
    })
    assert.deepEqual(compareCounts(this.#text, output).slice(0, 5), [])
    log(`Streams has counted ${output.length} words without a gap or duplicate`)
  }

  /** Without its local state, the application would restore the changelog from offset 0. */
  checkStateKept(): void {
    const starts = [...(this.#process?.stderr ?? '').matchAll(/^restoring \S+ from offset (\d+)$/gm)].slice(0, PARTITIONS)
    const offsets = starts.map(([, offset]) => Number(offset))
    assert.equal(offsets.filter((offset) => offset > 0).length, PARTITIONS, `Streams restored from the offsets ${offsets.join(', ')}`)
    log(`Streams kept its local state, and resumed the changelog at the offsets ${offsets.join(', ')}`)
  }
}

export class SqlConsumer {
  readonly #environment: Environment
  readonly #request: { readonly topic: string; readonly url: string }

  constructor(environment: Environment, postgresUrl: string) {
    const { host, pathname, username, password } = new URL(postgresUrl)
    this.#environment = environment
    this.#request = { topic: 'payments', url: `jdbc:postgresql://${host}${pathname}?user=${username}&password=${password}` }
  }

  /** Leaves a backlog, which the consumer must read from the copy. */
  async runOnKafka(): Promise<void> {
    const rows = await eventually(() => this.#environment.client('kafka', 'app')('consumeIntoSql', { ...this.#request, lag: 30 }))
    assert.notEqual(rows.length, 0)
    log(`PostgreSQL has ${rows.length} rows from Kafka`)
  }

  /** The table must then have each committed record of Kafka, and each new one, exactly once. */
  async runOnTidemark(): Promise<void> {
    const [client, added] = [this.#environment.client('tidemark', 'app'), payment('commit')]
    const onKafka = await this.#environment.source('read', { topic: added.topic, isolation: 'read_committed' })
    const expected = [...onKafka.flat(), ...added.records].map(({ value }) => value ?? '')
    await client('produce', added)
    const rows = await eventually(async () => {
      const stored = await client('consumeIntoSql', { ...this.#request, lag: 0 })
      assert.ok(stored.length >= expected.length, `PostgreSQL has ${stored.length} of ${expected.length} rows`)
      return stored
    })
    assert.deepEqual(rows.toSorted(), expected.toSorted())
    log(`PostgreSQL has ${rows.length} rows without a gap or duplicate`)
  }
}
