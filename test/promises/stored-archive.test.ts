/** A node and its archive, stored at feature level 6. The fixture has a page, an aborted transaction, deleted records and a group. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import { valuesIn } from '../faults/support.ts'
import { client, start, unpack } from './stored-nodes.ts'

const ORDERS = Array.from({ length: 71 }, (_, number) => `${number}`)

it.each([
  { name: 'opens the data directory and reads its archive', nodeId: 1 },
  { name: 'restores the archive into an empty node', nodeId: 2 },
])('$name, stored at feature level 6', async ({ nodeId }) => {
  const stored = await unpack('level-6', 'one-node')
  const archive = { url: pathToFileURL(join(stored.directory, 'archive')).href }
  const { port } = await start(stored, nodeId, { listen: [{ host: '127.0.0.1', port: 0 }], archive })
  const tm = await client(`127.0.0.1:${port}`)
  if (nodeId === 2) await tm.admin.archive.restoreCluster()
  expect(await valuesIn(tm, 'orders')).toEqual(ORDERS.slice(2))
  expect(await valuesIn(tm, 'flags')).toEqual(['on'])
  expect(await tm.admin.groups.offsets('billing')).toMatchObject([{ offset: 5n }])
  expect(await tm.admin.archive.verify()).toMatchObject({ problems: [] })
  if (nodeId === 2) return
  await tm.admin.archive.restoreTopic('orders', { as: 'whole', includeDeleted: true })
  expect(await valuesIn(tm, 'whole')).toEqual(ORDERS)
})
