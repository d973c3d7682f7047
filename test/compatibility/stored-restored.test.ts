/** A node and its archive in format 6. Each topic has a record on either side of a gap, and a group offset. `removed` is deleted. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { valuesIn } from '../faults/support.ts'
import { client, fixturesOf, start, unpack } from './stored-nodes.ts'

async function expectTopics(tm: Tidemark, topics: readonly string[]): Promise<void> {
  for (const topic of topics) expect(await valuesIn(tm, topic)).toEqual(['before', 'after'])
  expect((await tm.admin.groups.describe('billing')).partitions).toMatchObject(topics.map((topic) => ({ topic, lag: 2n })))
  expect(await tm.admin.archive.verify()).toMatchObject({ problems: [] })
}

describe.each(fixturesOf(6, 'level-7'))('stored in $folder', ({ folder, name }) => {
  async function open(nodeId: number): Promise<Tidemark> {
    const stored = await unpack(folder, name)
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    return client(`127.0.0.1:${(await start(stored, nodeId, { listen: [{ host: '127.0.0.1', port: 0 }], archive })).port}`)
  }

  it('opens the data directory, and undeletes the topic with its group offset', async () => {
    const tm = await open(1)
    expect((await tm.admin.archive.restoreTopic('removed')).warnings).toEqual([])
    await expectTopics(tm, ['flags', 'orders', 'removed'])
  })

  it('restores the newest restore point into an empty node', async () => {
    const tm = await open(2)
    expect((await tm.admin.archive.restoreCluster()).asOf).toBeInstanceOf(Date)
    await expectTopics(tm, ['flags', 'orders'])
  })
})
