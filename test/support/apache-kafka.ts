/** Runs an Apache Kafka broker from its jars: one KRaft node on 127.0.0.1, with an empty data directory. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from './node-process.ts'

/** JVM options for light workloads, with faster start-up and less memory. */
export const QUICK = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-Xmx512m']

interface KafkaOptions {
  /** JVM options. */
  readonly java: readonly string[]
  /** Additional lines for server.properties. */
  readonly settings: readonly string[]
}

/** Configures and formats `directory`. Returns the broker's client port and the command that starts it. */
export async function prepareKafka(
  libraries: string,
  directory: string,
  { java, settings }: KafkaOptions,
): Promise<{ readonly port: number; readonly command: readonly [string, ...string[]] }> {
  const [port, controller] = (await Promise.all([freePort(), freePort()])) as [number, number]
  const lines = [
    'process.roles=broker,controller',
    'node.id=1',
    `controller.quorum.voters=1@127.0.0.1:${controller}`,
    `listeners=PLAINTEXT://127.0.0.1:${port},CONTROLLER://127.0.0.1:${controller}`,
    `advertised.listeners=PLAINTEXT://127.0.0.1:${port}`,
    'controller.listener.names=CONTROLLER',
    `log.dirs=${join(directory, 'data')}`,
    'offsets.topic.replication.factor=1',
    ...settings,
  ]
  const file = join(directory, 'server.properties')
  writeFileSync(file, `${lines.join('\n')}\n`)
  const classes = ['-cp', join(libraries, '*')]
  execFileSync('java', [...QUICK, ...classes, 'kafka.tools.StorageTool', 'format', '-t', 'AAAAAAAAAAAAAAAAAAAAAQ', '-c', file], {
    stdio: 'ignore',
  })
  return { port, command: ['java', ...java, ...classes, 'kafka.Kafka', file] }
}
