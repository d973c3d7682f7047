/** Records that were stored only in the journal of format 3 are recovered. */
import { readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { encodeHeader } from '../../log/journal/journal-format.ts'
import { journalFiles } from '../../log/journal/journal-replay.ts'
import { verifyDataDir } from '../../log/tools/verify.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { valuesIn } from '../faults/support.ts'
import { client, fixturesOf, start, unpack } from './stored-nodes.ts'

const FIXTURES = [...fixturesOf(3, 'format-3'), { folder: 'format-3', name: 'log-ids' }]

it.each(FIXTURES)('opens a data directory of $folder ($name) whose newest records are only in the journal', async ({ folder, name }) => {
  const stored = await unpack<string[]>(folder, name)
  const segments = await Array.fromAsync(verifyDataDir(nodeFiles, join(stored.directory, 'node-1')))
  expect(segments.reduce((sum, { batchCount }) => sum + batchCount, 0)).toBeLessThan(stored.contents.length / 2)

  const { port } = await start(stored, 1, { listen: [{ host: '127.0.0.1', port: 0 }] })
  const values = await valuesIn(await client(`127.0.0.1:${port}`), 'orders')
  expect(values.toSorted()).toEqual(stored.contents.toSorted())
  expect(stored.complaints.filter((complaint) => complaint.startsWith('journal'))).toEqual([])
})

it.each(FIXTURES)(
  'revives no record of a deleted topic if the journal of $folder ($name) has lost its barriers',
  async ({ folder, name }) => {
    const stored = await unpack<string[]>(folder, name)
    const [{ path, salt }] = (await journalFiles(nodeFiles, join(stored.directory, 'node-1'))) as [{ path: string; salt: Buffer }]
    const content = await readFile(path)
    for (let partition = 0; partition < 8; partition++) {
      const barrier = encodeHeader(salt, { target: `orders-${partition}`, position: 0, data: [] })
      expect(content.includes(barrier)).toBe(true)
      for (let at = content.indexOf(barrier); at >= 0; at = content.indexOf(barrier)) content.fill(0, at, at + barrier.length)
    }
    await writeFile(path, content)

    const { port } = await start(stored, 1, { listen: [{ host: '127.0.0.1', port: 0 }] })
    const values = await valuesIn(await client(`127.0.0.1:${port}`), 'orders')
    expect(values.toSorted()).toEqual(stored.contents.toSorted())
  },
)
