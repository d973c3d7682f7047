/** A machine with `--cores 4` and its archive in format 6. Nodes 1 and 1001 each have two partitions with one record. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { loadNodeConfig } from '../../broker/config/config.ts'
import { planMachine } from '../../broker/config/machine-config.ts'
import type { Tidemark } from '../../client/index.ts'
import { reservePorts } from '../support/ports.ts'
import { client, foldersWith, start, unpack } from './stored-nodes.ts'

async function valuesOf(tm: Tidemark): Promise<string> {
  const values = await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ value }) => String(value))
  return values.sort().join('')
}

describe.each(foldersWith('cores'))('stored in %s', (folder) => {
  it('derives the stored ids and directories of a machine, and still counts its nodes as one machine', async () => {
    const stored = await unpack<{ replicas: number[][] }>(folder, 'cores')
    const listen = `127.0.0.1:${await reservePorts(2)}`
    const url = pathToFileURL(join(stored.directory, 'archive')).href
    const flags = { cores: '4', listen, data_dir: join(stored.directory, 'node-1'), 'archive.url': url }
    for (const { config } of planMachine(loadNodeConfig({ flags }), 4)?.nodes ?? []) await start(stored, config.nodeId, config)
    const tm = await client(listen)
    await using producer = tm.producer()
    for (const partition of [0, 1, 2, 3]) await producer.send('orders', { partition, value: 'x' })
    expect(await valuesOf(tm)).toBe('0123xxxx')
    expect((await tm.admin.describeTopic('orders')).partitions.map(({ replicas }) => replicas)).toEqual(stored.contents.replicas)
    await expect(tm.admin.createTopic('two', { replicas: 2 })).rejects.toThrow('need as many machines')
  })

  it('refuses to start the first node alone', async () => {
    const started = start(await unpack(folder, 'cores'), 1, { listen: [{ host: '127.0.0.1', port: 0 }] })
    await expect(started).rejects.toThrow('start it with --cores 4')
  })

  it('restores the archive to a single node', async () => {
    const stored = await unpack(folder, 'cores')
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    const node = await start(stored, 2, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
    const tm = await client(`127.0.0.1:${node.port}`)
    await tm.admin.archive.restoreCluster()
    expect(await valuesOf(tm)).toBe('0123')
  })
})
