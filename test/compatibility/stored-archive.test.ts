/** A node and its archive in format 5. The fixtures have a page, deleted records and a group, and those of releases also transactions. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import { valuesIn } from '../faults/support.ts'
import { client, fixturesOf, start, unpack } from './stored-nodes.ts'

const ORDERS = Array.from({ length: 71 }, (_, number) => `${number}`)
/** These archives predate restore points. */
const WITHOUT_POINTS = new Set(['level-6', 'version-0.2.0'])

const CASES = fixturesOf(5, 'level-6').flatMap((fixture) => [
  { ...fixture, title: 'opens the data directory and reads its archive', nodeId: 1 },
  { ...fixture, title: 'restores the archive into an empty node', nodeId: 2 },
])

it.each(CASES)('$title, stored in $folder', async ({ folder, name, nodeId }) => {
  const stored = await unpack(folder, name)
  const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
  const { port } = await start(stored, nodeId, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
  const tm = await client(`127.0.0.1:${port}`)
  if (nodeId === 2)
    expect((await tm.admin.archive.restoreCluster()).asOf).toEqual(WITHOUT_POINTS.has(folder) ? undefined : expect.any(Date))
  expect(await valuesIn(tm, 'orders')).toEqual(ORDERS.slice(2))
  expect(await valuesIn(tm, 'flags')).toEqual(['on'])
  expect(await tm.admin.groups.offsets('billing')).toMatchObject([{ offset: 5n }])
  expect(await tm.admin.archive.verify()).toMatchObject({ problems: [] })
  if (nodeId === 2) return
  await tm.admin.archive.restoreTopic('orders', { as: 'whole', includeDeleted: true })
  expect(await valuesIn(tm, 'whole')).toEqual(ORDERS)
})
