/** A source cluster and a target cluster for the tests of mirrors. */
import { expect } from 'vitest'
import type { OpenSource } from '../../../broker/mirrors/source.ts'
import type { DialSource } from '../../../broker/transport/kafka/source/connection.ts'
import { tcpDial } from '../../../broker/transport/kafka/source/dial.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import type { CreateMirrorOptions, MirrorSource } from '../../../client/index.ts'
import { contentOf, produce } from '../archive/archive-support.ts'
import { ADMIN } from '../auth/auth-support.ts'
import { authority } from '../tls-support.ts'
import type { Deployment, DeployOptions } from '../topologies.ts'

export function sourceOf({ nodes, isSecured }: Deployment): MirrorSource {
  const security = { tls: { ca: authority.cert }, sasl: { mechanism: 'PLAIN', ...ADMIN } } as const
  return { brokers: nodes.map(({ address }) => address), ...(isSecured && security) }
}

/** A source topic with one partition, and a mirror with the same name. */
export async function mirrorPair(source: Deployment, target: Deployment, name: string, configs: Record<string, string> = {}) {
  await source.createTopic(name, { partitions: 1, configs })
  const { mirrors } = target.tm.admin
  return {
    name,
    source,
    target,
    mirrors,
    create: (options: Partial<CreateMirrorOptions> = {}) =>
      mirrors.create(name, { from: sourceOf(source), topics: `${name}.*`, ...options }),
    write: (...values: string[]) => produce(source.tm, name, values),
    untilPartition: (expected: object) => expect.poll(async () => (await mirrors.describe(name)).partitions[0]).toMatchObject(expected),
    untilCopied: async (topic = name) => expect.poll(() => contentOf(target.tm, topic)).toEqual(await contentOf(source.tm, topic)),
    /** A new session runs the periodic tasks at once. */
    restart: () => mirrors.pause(name).then(() => mirrors.resume(name)),
  }
}

export function blockedBy(cause: string): object {
  return { state: 'blocked', error: expect.stringContaining(cause) }
}

export async function commitAt({ tm }: Deployment, group: string, topic: string, offset: number): Promise<void> {
  await tm.admin.groups.resetOffsets(group, { offsets: [{ topic, partition: 0, offset }] })
}

export async function offsetOf({ tm }: Deployment, group: string): Promise<number> {
  return Number((await tm.admin.groups.offsets(group))[0]?.offset)
}

/** A page such as `/healthz` from all running nodes. */
export async function pagesOf(cluster: Deployment, path: string): Promise<string> {
  const urls = cluster.nodes.filter(({ running }) => running !== undefined).map((node) => cluster.url(path, node))
  return (await Promise.all(urls.map(async (url) => (await fetch(url, { headers: { ...cluster.user?.headers } })).text()))).join('\n')
}

export function withSource(openSource: OpenSource): DeployOptions {
  return { start: { openSource } as never }
}

/** The highest versions of Kafka 2.4, by API key. It has no topic ids. */
const VERSIONS_2_4: Readonly<Record<number, number>> = { 1: 11, 2: 5, 3: 9, 9: 6, 16: 3, 17: 1, 23: 3, 29: 1, 32: 2, 35: 1, 36: 1 }

/** Rewrites the ApiVersions response, which is the first chunk of a connection. */
export const openAsKafka24: OpenSource = async (options) => {
  const dial: DialSource = (address, events) => {
    let isFirst = true
    const received = (chunk: Buffer): void => {
      if (isFirst) for (let at = 14; at < chunk.length; at += 6) chunk.writeInt16BE(VERSIONS_2_4[chunk.readInt16BE(at)] ?? -1, at + 4)
      isFirst = false
      events.received(chunk)
    }
    return tcpDial(options.source)(address, { ...events, received })
  }
  return kafkaSource(options, dial)
}
