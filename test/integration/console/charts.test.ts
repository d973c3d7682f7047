/** The axis labels of charts. */
import type { Page } from 'playwright-core'
import { expect, it } from 'vitest'
import { OPEN_NODE } from '../topologies.ts'
import { open, shareConsole } from './console-support.ts'

const deployment = shareConsole(OPEN_NODE)

/** Follows a link, and returns a function that lists the texts that the charts have drawn since. */
async function labelsAfter(page: Page, link: string): Promise<() => Promise<string[]>> {
  await page.evaluate('labels = new Set(); CanvasRenderingContext2D.prototype.fillText = (text) => labels.add(text); undefined')
  await page.getByRole('link', { name: link }).click()
  return () => page.evaluate('[...labels]')
}

it('ends an empty chart at the current time of the cluster', async (context) => {
  const page = await open(context, deployment(), '#/topics')
  await page.route('**/console/session?*', async (route) =>
    route.fulfill({ response: await route.fetch(), headers: { date: 'Wed, 15 Jan 2020 12:30:00 GMT' } }),
  )
  await page.route('**/console/rates', (route) => route.fulfill({ json: { times: [], recordsIn: [], bytesIn: [], bytesOut: [] } }))
  await page.reload()
  await expect.poll(await labelsAfter(page, 'Overview')).toContainEqual(expect.stringMatching(/^12:30/))
  await page.unrouteAll({ behavior: 'wait' })
})

it('labels the grid lines of the lag with their own values', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  const records = Array.from({ length: 6 }, () => ({ value: 'old', timestamp: Date.now() - 3 * 3_600_000 }))
  await cluster.tm.producer().send('orders', records)
  await cluster.tm.admin.groups.resetOffsets('billing', 'earliest', { topics: [{ topic: 'orders' }] })
  const labels = await labelsAfter(await open(context, cluster, '#/groups'), 'billing')
  await expect
    .poll(async () => (await labels()).filter((label) => !label.includes(':')).toSorted())
    .toEqual(['0', '0 ms', '1.39 h', '2.78 h', '5'])
})
