/** Kafka's topic settings and cluster-wide defaults across versions: a downgrade, and the stored format of feature level 3. */
import { join } from 'node:path'
import { expect, it } from 'vitest'
import type { ConfigEntry, Tidemark } from '../../client/index.ts'
import { refusal, ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { KAFKA_SETTINGS } from '../protocol/kafka-topic-settings.ts'
import { extractVersion } from './history.ts'
import { client, start, unpack } from './stored-nodes.ts'

const place = usePlace()

const configsOf = async ({ admin }: Tidemark): Promise<Record<string, object>> =>
  Object.fromEntries((await admin.listTopics()).map(({ name, configs }) => [name, configs]))

it("earlier versions start with Kafka's topic settings, and refuse to start with a cluster-wide default", async (context) => {
  const directory = await place.directory()
  const earlier = (['version-1-extended', 'version-1'] as const).map((version) => extractVersion(context, version))
  const node = await place.node(join(directory, 'node'))
  const restart = async (sources: string): Promise<Tidemark> => {
    await node.stop()
    node.sources = sources
    await node.start()
    return place.connect(node.address)
  }
  await node.start()
  const tm = await place.connect(node.address)
  await Promise.all(KAFKA_SETTINGS.map(([key, value], at) => tm.admin.createTopic(`t${at}`, { configs: { [key]: value } })))
  await tm.admin.createTopic('forever', { configs: { 'retention.ms': '9223372036854775807', 'segment.ms': '100' } })
  await tm.producer().send('forever', { value: 'kept' })
  const given = await configsOf(tm)

  for (const sources of earlier) {
    const old = await restart(sources)
    const approximated = await configsOf(old)
    expect(Object.keys(approximated)).toEqual(Object.keys(given))
    expect(approximated['forever']).toEqual({ partitioner: 'murmur2', 'retention.ms': 'unlimited', 'segment.ms': '1000' })
    expect(await valuesIn(old, 'forever')).toEqual(['kept'])
  }

  await (await restart(ROOT)).admin.alterClusterConfigs({ set: { 'retention.ms': 'unlimited' } })
  await node.stop()
  node.sources = earlier[0] as string
  expect(await refusal(node)).toContain('DATA_DIR_INVALID')
})

interface Contents {
  /** Each as `key=value source`. */
  readonly cluster: readonly string[]
  readonly node: readonly string[]
  readonly topics: Readonly<Record<string, readonly string[]>>
}

it('opens the settings stored at feature level 3', async () => {
  const stored = await unpack<Contents>('level-3', 'one-node')
  const { port } = await start(stored, 1, { listen: [{ host: '127.0.0.1', port: 0 }] })
  const tm = await client(`127.0.0.1:${port}`)
  const { admin } = tm
  const lines = (entries: readonly ConfigEntry[]): string[] =>
    entries.flatMap(({ key, value, source }) => (source === 'default' ? [] : [`${key}=${value} ${source}`])).sort()
  const { cluster, node, topics } = stored.contents
  expect(lines(await admin.describeClusterConfigs())).toEqual(cluster)
  expect(lines(await admin.describeClusterConfigs({ nodeId: 1 }))).toEqual(node)
  for (const [name, expected] of Object.entries(topics)) {
    expect(lines(await admin.describeConfigs(name))).toEqual(expected)
    expect(await valuesIn(tm, name)).toEqual([name])
  }
  expect(stored.complaints).toEqual([])
})
