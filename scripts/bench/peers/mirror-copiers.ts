/** The two ways to copy a topic from Kafka to tidemark that `mirror.ts` compares. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Tidemark } from '../../../client/index.ts'
import { JAVA } from './kafka.ts'
import { ServerProcess } from './peer.ts'

export const MIRROR_MAKER_LIBRARIES: string = join(import.meta.dirname, 'bin/mirror-maker')

export interface Copier {
  readonly name: string
  /** The name of the copy. */
  readonly topic: string
  /** Undefined if the target node does the copying. */
  readonly process?: ServerProcess
  pause(): Promise<unknown>
  resume(): Promise<unknown>
}

export async function startMirror({ admin: { mirrors } }: Tidemark, from: string, topic: string): Promise<Copier> {
  await mirrors.create(topic, { from, topics: `${topic}.*` })
  return { name: 'mirror', topic, pause: () => mirrors.pause(topic), resume: () => mirrors.resume(topic) }
}

export function startMirrorMaker(directory: string, from: string, to: string, topic: string, compression: string): Copier {
  const internalTopics = [
    'checkpoints.topic',
    'heartbeats.topic',
    'offset-syncs.topic',
    'offset.storage',
    'status.storage',
    'config.storage',
  ]
  const settings = [
    'clusters=kafka,tidemark',
    `kafka.bootstrap.servers=${from}`,
    `tidemark.bootstrap.servers=${to}`,
    'kafka->tidemark.enabled=true',
    `kafka->tidemark.topics=${topic}`,
    'replication.factor=1',
    ...internalTopics.map((name) => `${name}.replication.factor=1`),
    'offset-syncs.topic.location=target',
    'emit.heartbeats.enabled=false',
    'sync.topic.acls.enabled=false',
    // Tuning for throughput.
    'tasks.max=2',
    'offset.lag.max=10000',
    'kafka.consumer.receive.buffer.bytes=-1',
    'tidemark.producer.send.buffer.bytes=-1',
    'tidemark.producer.batch.size=262144',
    'tidemark.producer.enable.idempotence=true',
    'tidemark.producer.max.in.flight.requests.per.connection=5',
    `tidemark.producer.compression.type=${compression}`,
    // A pause must cause neither a rebalance nor a reconnection.
    'tidemark.session.timeout.ms=300000',
    'tidemark.rebalance.timeout.ms=300000',
    'kafka.consumer.request.timeout.ms=300000',
  ]
  const file = join(directory, 'mm2.properties')
  writeFileSync(file, settings.join('\n'))
  const java = [...JAVA, '-Xms256M', '-Xmx2G', '-cp', join(MIRROR_MAKER_LIBRARIES, '*')]
  const server = new ServerProcess('java', ...java, 'org.apache.kafka.connect.mirror.MirrorMaker', file)
  const signal = (name: NodeJS.Signals) => async () => process.kill(server.pids[0] as number, name)
  return { name: 'MirrorMaker 2', topic: `kafka.${topic}`, process: server, pause: signal('SIGSTOP'), resume: signal('SIGCONT') }
}
