/** A node and its archive in format 6, with schemas of each type, a reference, an import, deletions, settings and a subject ACL. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it } from 'vitest'
import { avroRecord, TestRegistry } from '../support/registry.ts'
import { client, foldersWith, start, unpack } from './stored-nodes.ts'

describe.each(foldersWith('schemas'))('stored in %s', (folder) => {
  it.each(['data directory', 'archive'])('continues the schema registry from the %s', async (source) => {
    const stored = await unpack<{ submitted: Record<string, object>; versions: object[] }>(folder, 'schemas')
    const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
    const node = await start(stored, source === 'archive' ? 2 : 1, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
    const { admin } = await client(`127.0.0.1:${node.port}`)
    if (source === 'archive') await admin.archive.restoreCluster()
    const registry = new TestRegistry(`http://127.0.0.1:${node.port}`)
    // A change in how a format prints its schemas would add versions here.
    for (const [subject, body] of Object.entries(stored.contents.submitted))
      for (const normalize of [false, true]) await registry.ok(`POST /subjects/${subject}/versions?normalize=${normalize}`, body)
    expect(await registry.ok('GET /schemas?deleted=true')).toEqual(stored.contents.versions)
    expect(await registry.ok('GET /config/Inner')).toEqual({ compatibilityLevel: 'FULL' })
    expect(await registry.register('new', avroRecord('New'))).toBeGreaterThan(101)
    expect(await registry.register('erased', avroRecord('Erased'))).toBe(101)
    expect(await admin.rules.list()).toMatchObject([{ subject: 'Inner' }])
  })
})
