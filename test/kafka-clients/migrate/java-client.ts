/** Installs Kafka's jars, and reads and writes either cluster through Kafka's Java client (`java/MigrationClient.java`). */
import { cpSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { QUICK } from '../../support/apache-kafka.ts'
import { type Installable, run } from '../install.ts'
import { Program } from '../program.ts'

export const KAFKA: Installable = {
  name: 'migration',
  // The latest release for which Maven Central has connect-mirror.
  version: '4.3.2',
  sources: ['migrate/java'],
  async install(directory) {
    cpSync(join(import.meta.dirname, 'java'), directory, { recursive: true })
    await run(directory, 'mvn', '-q', '-B', `-Dkafka=${this.version}`, 'dependency:copy-dependencies', '-DoutputDirectory=libraries')
    await run(directory, 'javac', '-cp', 'libraries/*', 'MigrationClient.java')
  },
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
  /** The SHA-256 digest of the value. */
  readonly value: string | null
}

/** Records by partition. */
export type Partitions = readonly (readonly StoredRecord[])[]

export type Settings = Readonly<Record<string, { readonly value: string; readonly isInherited: boolean }>>

export interface Write {
  readonly records: readonly NewRecord[]
  readonly compression: 'none' | 'lz4' | 'zstd'
  readonly transaction?: 'commit' | 'abort'
}

interface Requests {
  create: { request: { partitions: number; settings: Readonly<Record<string, string>> }; result: null }
  alter: { request: { settings: Readonly<Record<string, string>> }; result: null }
  produce: { request: Write; result: null }
  deleteRecords: { request: { before: number }; result: null }
  /** Commits, for each partition, the offset that is `lag` records before its end. Returns the offsets by partition. */
  commit: { request: { group: string; lag: number }; result: readonly number[] }
  settings: { request: object; result: Settings }
  /** Reads with `isolation.level=read_committed`. */
  read: { request: object; result: Partitions }
  /** Reads as a member of the group, with `auto.offset.reset=earliest`. Does not commit. */
  resume: { request: { group: string }; result: Partitions }
}

export class JavaClient {
  readonly #command: readonly string[]

  /** `properties` is a file with the address and credentials of the cluster. */
  constructor(installation: string, properties: string) {
    this.#command = [...javaCommand(installation, 'MigrationClient'), properties]
  }

  /** Executes the requests in order, in one JVM. */
  async execute<Type extends keyof Requests>(
    type: Type,
    requests: readonly (Requests[Type]['request'] & { readonly topic: string })[],
  ): Promise<Requests[Type]['result'][]> {
    const program = new Program(this.#command)
    await program.write([JSON.stringify(requests.map((request) => ({ ...request, type })))])
    const lines = await program.done().catch((cause: unknown) => {
      throw new Error(`the Java client failed in "${type}":\n${program.errors}`, { cause })
    })
    return lines.map((line) => JSON.parse(line) as Requests[Type]['result'])
  }
}
