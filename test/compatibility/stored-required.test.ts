/** A node and its archive at feature level 8. The topic `counts` requires a schema, and has one Avro record. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { topic } from '../../client/index.ts'
import { avro } from '../../client/schemas/index.ts'
import { client, foldersWith, start, unpack } from './stored-nodes.ts'

describe.each(foldersWith('required'))('stored in %s', (folder) => {
  it.each(['data directory', 'archive'])('a topic from the %s still requires its schema', async (source) => {
    const stored = await unpack(folder, 'required')
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    const node = await start(stored, source === 'archive' ? 2 : 1, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
    const tm = await client(`127.0.0.1:${node.port}`)
    if (source === 'archive') await tm.admin.archive.restoreCluster()
    const Counts = topic('counts', { value: avro<number>('int', { autoRegister: false }) })
    await expect(tm.producer().send('counts', { value: 'plain' })).rejects.toMatchObject({ code: 'INVALID_RECORD' })
    await tm.producer().send(Counts, { value: 2 })
    expect(await Array.fromAsync(tm.consumer(Counts, { start: 'earliest', end: 'now' }), ({ value }) => value)).toEqual([1, 2])
  })
})
