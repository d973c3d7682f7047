/** The pages of mirrors. */
import { expect, it } from 'vitest'
import { mirrorPair } from '../mirrors/support.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'
import { faultsOf } from './visit.ts'

it.for(TOPOLOGIES)('pauses, unblocks, verifies and promotes a mirror on $name', async (topology, context) => {
  const [source, target] = await Promise.all([OPEN_NODE.deploy(), deployConsole(topology)])
  const { create, write, untilCopied, untilPartition } = await mirrorPair(source, target, 'orders')
  await write('a')
  await create()
  await untilCopied()
  const page = await open(context, target, '#/topics')
  const click = async (...names: string[]): Promise<void> => {
    for (const name of names) await page.getByRole('button', { name, exact: true }).click()
  }
  await page.getByText('mirrored', { exact: true }).waitFor()
  await page.getByRole('link', { name: 'orders' }).click()
  await page.getByText('This topic is read-only').waitFor()
  await page.getByRole('link', { name: 'Mirrors' }).click()
  await page.getByRole('row').filter({ hasText: 'caught up' }).getByRole('link').click()
  await click('Pause …', 'Pause', 'Resume …')
  await write('deleted', 'b')
  await source.tm.admin.deleteRecords('orders', 0, 2)
  await click('Resume')
  await page.getByText(/^orders, partition 0: .*deleted/).waitFor()
  expect(await faultsOf(page)).toEqual([])
  await click('Resume …')
  await page.getByLabel('Skip the records').check()
  await click('Resume')
  await untilPartition({ state: 'copying', endOffset: 3n })
  await click('Verify …', 'Verify')
  await page.getByText('The copied records match.').waitFor()
  await click('Close', 'Promote …')
  await page.getByLabel('Force').check()
  await page.getByText('Records that were not copied are lost').waitFor()
  await page.getByLabel('to confirm').fill('orders')
  await click('Promote')
  await untilPartition({ state: 'promoted' })
})
