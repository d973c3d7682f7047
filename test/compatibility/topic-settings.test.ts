/** Kafka's topic settings and cluster-wide defaults across versions: a downgrade, and the stored format of feature level 3. */
import { expect, it } from 'vitest'
import type { ConfigEntry, Tidemark } from '../../client/index.ts'
import { usePlace, valuesIn } from '../faults/support.ts'
import { KAFKA_SETTINGS } from '../protocol/kafka-topic-settings.ts'
import { extractVersion } from './history.ts'
import { client, start, unpack } from './stored-nodes.ts'

const place = usePlace()

const configsOf = async ({ admin }: Tidemark): Promise<Record<string, object>> =>
  Object.fromEntries((await admin.listTopics()).map(({ name, configs }) => [name, configs]))

it("version 0.4.0 starts on a new data directory, with the same values of Kafka's topic settings", async (context) => {
  const released = extractVersion(context, 'version-0.4.0')
  const node = await place.node(await place.directory())
  await node.start()
  const tm = await place.connect(node.address)
  await Promise.all(KAFKA_SETTINGS.map(([key, value], at) => tm.admin.createTopic(`t${at}`, { configs: { [key]: value } })))
  await tm.admin.createTopic('forever', { configs: { 'retention.ms': '9223372036854775807', 'segment.ms': '100' } })
  await tm.admin.alterConfigs('forever', { reset: ['segment.ms'] })
  await tm.producer().send('forever', { value: 'kept' })
  const given = await configsOf(tm)

  await node.stop()
  node.sources = released
  await node.start()
  const downgraded = await place.connect(node.address)
  expect(await configsOf(downgraded)).toEqual(given)
  expect(await valuesIn(downgraded, 'forever')).toEqual(['kept'])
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
