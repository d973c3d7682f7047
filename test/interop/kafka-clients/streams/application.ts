/** Installs Kafka Streams, and runs `java/WordCount.java`. */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { CommandProcess } from '../../../support/started-process.ts'
import { installed, run } from '../install.ts'
import { Program } from '../program.ts'

const VERSION = '4.4.0'
const INSTANCES = 2

/** Returns the JVM options that select the application's classes. */
export async function installStreams(): Promise<readonly string[]> {
  const directory = await installed({
    name: 'streams',
    version: VERSION,
    sources: ['streams/java'],
    async install(target) {
      cpSync(join(import.meta.dirname, 'java'), target, { recursive: true })
      await run(target, 'mvn', '-q', '-B', `-Dkafka=${VERSION}`, 'dependency:copy-dependencies', '-DoutputDirectory=libraries')
      await run(target, 'javac', '-cp', 'libraries/*', 'WordCount.java')
    },
  })
  return ['-cp', `${directory}:${join(directory, 'libraries/*')}`]
}

export class Application {
  /** The instances, which are not started yet. Each keeps its state directory across restarts. */
  readonly instances: readonly CommandProcess[]
  readonly #command: readonly string[]

  constructor(classes: readonly string[], addresses: readonly string[], guarantee: string, directory: string) {
    // RocksDB unpacks its native library into the temporary directory, and a killed JVM does not delete it.
    const options = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', `-Djava.io.tmpdir=${directory}`]
    this.#command = ['java', ...options, '-Dorg.slf4j.simpleLogger.showDateTime=true', ...classes, 'WordCount', addresses.join()]
    this.instances = Array.from({ length: INSTANCES }, (_, at) => {
      const instance = new CommandProcess([...this.#command, 'count', guarantee, join(directory, `instance-${at + 1}`)])
      instance.logPath = join(directory, `instance-${at + 1}.log`)
      return instance
    })
  }

  /** Reads the whole output with the Java consumer. */
  read(isolationLevel: 'read_committed' | 'read_uncommitted'): Promise<readonly string[]> {
    return new Program(this.#command, 'read', isolationLevel).done()
  }
}
