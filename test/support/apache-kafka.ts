/** Runs Apache Kafka brokers from their jars: KRaft nodes on 127.0.0.1, with empty data directories. */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePort } from './node-process.ts'

/** JVM options for light workloads, with faster start-up and less memory. */
export const QUICK = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-Xmx512m']

export interface KafkaOptions {
  /** JVM options. */
  readonly java: readonly string[]
  /** Additional lines for server.properties. */
  readonly settings: readonly string[]
  /** Returns the port to advertise for a port that a node listens on, such as that of a relay. By default, it is the same port. */
  readonly advertise?: (port: number, nodeId: number) => Promise<number>
  /** For each node, the port of an additional `SASL_SSL` listener, which `settings` must configure. */
  readonly saslPorts?: readonly number[]
  /** Additional arguments for `kafka-storage format`, such as initial SCRAM credentials. */
  readonly formatArguments?: readonly string[]
}

interface PreparedBroker {
  /** The port for clients. */
  readonly port: number
  /** The command that starts the broker. */
  readonly command: readonly [string, ...string[]]
}

/** Configures and formats `directory` for a single broker. */
export async function prepareKafka(libraries: string, directory: string, options: KafkaOptions): Promise<PreparedBroker> {
  return (await prepareKafkaCluster(libraries, [directory], options))[0] as PreparedBroker
}

/** Configures and formats one node of a cluster in each of `directories`. The node ids start at 1, and every node has both roles. */
export async function prepareKafkaCluster(
  libraries: string,
  directories: readonly string[],
  { java, settings, saslPorts, formatArguments = [], advertise = async (port) => port }: KafkaOptions,
): Promise<PreparedBroker[]> {
  const nodes = await Promise.all(
    directories.map(async (directory, at) => {
      const [port, controller] = [await freePort(), await freePort()]
      const advertised = { port: await advertise(port, at + 1), controller: await advertise(controller, at + 1) }
      return { directory, port, controller, advertised }
    }),
  )
  const classes = ['-cp', join(libraries, '*')]
  return nodes.map(({ directory, port, controller, advertised }, at) => {
    const sasl = saslPorts === undefined ? '' : `,SASL_SSL://127.0.0.1:${saslPorts[at]}`
    const lines = [
      'process.roles=broker,controller',
      `node.id=${at + 1}`,
      `controller.quorum.voters=${nodes.map((node, index) => `${index + 1}@127.0.0.1:${node.advertised.controller}`).join(',')}`,
      `listeners=PLAINTEXT://127.0.0.1:${port},CONTROLLER://127.0.0.1:${controller}${sasl}`,
      `advertised.listeners=PLAINTEXT://127.0.0.1:${advertised.port},CONTROLLER://127.0.0.1:${advertised.controller}${sasl}`,
      'controller.listener.names=CONTROLLER',
      `log.dirs=${join(directory, 'data')}`,
      `offsets.topic.replication.factor=${nodes.length}`,
      ...settings,
    ]
    const file = join(directory, 'server.properties')
    writeFileSync(file, `${lines.join('\n')}\n`)
    const format = ['format', '-t', 'AAAAAAAAAAAAAAAAAAAAAQ', '-c', file, ...formatArguments]
    execFileSync('java', [...QUICK, ...classes, 'kafka.tools.StorageTool', ...format], { stdio: 'ignore' })
    return { port, command: ['java', ...java, ...classes, 'kafka.Kafka', file] }
  })
}
