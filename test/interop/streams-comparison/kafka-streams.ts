/** Installs Kafka Streams, and runs streams through its `TopologyTestDriver` in one JVM (`java/FinalResults.java`). */
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { installed, run } from '../kafka-clients/install.ts'
import { javaCommand, NEWEST_KAFKA } from '../kafka-clients/migrate/java-client.ts'
import { startProcess } from '../schema-comparison/peer-process.ts'
import { CLOSING_KEY, closed, type Shape, type Stream } from './streams.ts'

export interface Driver {
  /** Returns the final results, sorted. */
  run(shape: Shape, events: Stream): Promise<string[]>
  close(): void
}

/** Returns the directory of the installation, which has the jars in `libraries`. */
export function installKafkaStreams(): Promise<string> {
  const source = join(import.meta.dirname, 'java')
  return installed({
    name: 'streams-comparison',
    version: NEWEST_KAFKA,
    sources: [source],
    async install(directory) {
      cpSync(source, directory, { recursive: true })
      await run(directory, 'mvn', '-q', '-B', `-Dkafka=${NEWEST_KAFKA}`, 'dependency:copy-dependencies', '-DoutputDirectory=libraries')
      await run(directory, 'javac', '-cp', 'libraries/*', 'FinalResults.java')
    },
  })
}

/** `sessions` is the way in which Kafka Streams finds the final results of sessions. */
export async function startDriver(directory: string, sessions: string): Promise<Driver> {
  // Kafka Streams warns of each late record.
  const command = javaCommand(await installKafkaStreams(), 'FinalResults').toSpliced(1, 0, '-Dorg.slf4j.simpleLogger.log.org.apache=error')
  const { request, close } = startProcess([...command, directory])
  return {
    async run(shape, events) {
      const results = JSON.parse(await request(JSON.stringify({ shape, events: closed(shape, events), sessions }))) as string[]
      return results.filter((result) => !result.startsWith(CLOSING_KEY)).sort()
    },
    close,
  }
}
