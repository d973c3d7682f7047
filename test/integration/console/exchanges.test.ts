/** The Exchanges page. `pages.test.ts` checks its accessibility. */
import { describe, expect, it } from 'vitest'
import { channelTo, send } from '../amqp/channel-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'

const MARKUP = '<img src=x>'

describe.each(TOPOLOGIES)('$name', (topology) => {
  it('declares, counts and deletes a queue, and shows its name and arguments as text', async (context) => {
    const cluster = await deployConsole(topology)
    const page = await open(context, cluster, '#/exchanges?tab=queue')
    const dialog = page.getByRole('dialog')
    await page.getByRole('button', { name: 'New queue' }).click()
    await dialog.getByLabel('Name').fill(MARKUP)
    await dialog.getByLabel('Arguments').fill(JSON.stringify({ note: MARKUP }))
    await dialog.getByRole('button', { name: 'Declare' }).click()
    await page.getByRole('link', { name: MARKUP }).waitFor()
    await send(await channelTo(cluster), MARKUP, ['a', 'b'])
    await page.reload()
    await expect.poll(() => page.getByRole('cell').allTextContents()).toEqual([MARKUP, '/', `note="${MARKUP}"`, '2', '0', '0', 'Delete …'])
    await page.getByRole('button', { name: 'Delete queue' }).click()
    await dialog.getByLabel('to confirm').fill(MARKUP)
    await dialog.getByRole('button', { name: 'Delete' }).click()
    await page.getByText('No queues yet.').waitFor()
  })
})
