/** Installs Kafka's jars, and reads and writes either cluster through Kafka's Java client (`java/MigrationClient.java`). */
import { spawn } from 'node:child_process'
import { cpSync, createWriteStream } from 'node:fs'
import { delimiter, join } from 'node:path'
import { createInterface } from 'node:readline'
import { QUICK } from '../../../support/apache-kafka.ts'
import { installed, run } from '../install.ts'

/** The version of the client, and by default of the brokers. */
export const NEWEST_KAFKA = '4.4.0'

/** Returns the directory of the installation. */
export function installKafka(version: string): Promise<string> {
  return installed({
    name: `migration-${version}`,
    version,
    sources: ['migrate/java'],
    async install(directory) {
      cpSync(join(import.meta.dirname, 'java'), directory, { recursive: true })
      await run(directory, 'mvn', '-q', '-B', `-Dkafka=${version}`, 'dependency:copy-dependencies', '-DoutputDirectory=libraries')
      if (version === NEWEST_KAFKA)
        await run(directory, 'javac', '-proc:none', '-cp', 'libraries/*', 'MigrationClient.java', 'SqlConsumer.java')
    },
  })
}

/** The command that runs a class from the installation in `directory`. */
export function javaCommand(directory: string, mainClass: string): string[] {
  const classPath = [directory, join(directory, 'libraries/*')].join(delimiter)
  return ['java', ...QUICK, '-Dorg.slf4j.simpleLogger.defaultLogLevel=warn', '-cp', classPath, mainClass]
}

type Base64 = string

export interface NewRecord {
  readonly key: Base64 | null
  readonly value: Base64 | null
  readonly timestamp?: number
  readonly headers?: readonly (readonly [name: string, value: Base64 | null])[]
}

export interface StoredRecord extends Required<NewRecord> {
  readonly offset: number
  readonly timestampType: string
  /** The value or, if it is longer than 32 bytes, its SHA-256 digest. */
  readonly value: Base64 | null
}

/** Records by partition. */
export type Partitions = readonly (readonly StoredRecord[])[]

export type Settings = Readonly<Record<string, string>>

export interface Write {
  readonly records: readonly NewRecord[]
  readonly compression: 'none' | 'gzip' | 'snappy' | 'lz4' | 'zstd'
  readonly batchBytes?: number
  /** The next write to the topic continues an `open` transaction. */
  readonly transaction?: 'commit' | 'abort' | 'open'
}

interface Requests {
  create: { request: { topic: string; partitions: number; settings: Settings }; result: null }
  alter: { request: { topic: string; settings: Settings }; result: null }
  produce: { request: Write & { topic: string }; result: null }
  deleteRecords: { request: { topic: string; before: number }; result: null }
  /** Commits, for each partition, the offset that is `lag` records before its end. Returns the offsets by partition. */
  commit: { request: { topic: string; group: string; lag: number }; result: readonly number[] }
  settings: { request: { topic: string }; result: Settings }
  read: { request: { topic: string; isolation: 'read_committed' | 'read_uncommitted' }; result: Partitions }
  /** Reads as a member of the group, with `auto.offset.reset=earliest`. Does not commit. */
  resume: { request: { topic: string; group: string }; result: Partitions }
  createUser: { request: { user: string; password: string }; result: null }
  /** Allows the operation on all resources of a type. */
  grant: { request: { user: string; resource: string; operation: string }; result: null }
  /** Runs `java/SqlConsumer.java` until it is `lag` offsets before the end of each partition. Returns all values in its table. */
  consumeIntoSql: { request: { topic: string; url: string; lag: number }; result: readonly Base64[] }
}

export type JavaClient = <Type extends keyof Requests>(type: Type, request: Requests[Type]['request']) => Promise<Requests[Type]['result']>

/**
 * Starts one JVM, which executes all requests in order. Returns a function that creates a client from a properties file with the address
 * and credentials of a cluster.
 */
export function startJavaClients(installation: string, logPath: string): (properties: string) => JavaClient {
  const child = spawn('java', javaCommand(installation, 'MigrationClient').slice(1))
  process.once('exit', () => child.kill('SIGKILL'))
  child.stderr.pipe(createWriteStream(logPath))
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  return (properties) => async (type, request) => {
    child.stdin.write(`${JSON.stringify({ ...request, type, properties })}\n`)
    const line = await lines.next()
    if (line.done === true) throw new Error(`the Java client has exited; see ${logPath}`)
    const { result, error } = JSON.parse(line.value) as { result: Requests[typeof type]['result']; error?: string }
    if (error !== undefined) throw new Error(`"${type}" with ${properties} failed: ${error}`)
    return result
  }
}
