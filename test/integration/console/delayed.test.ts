/** The tab of a topic that shows and cancels its delayed records. */
import { expect, it } from 'vitest'
import { numbers } from '../cluster-support.ts'
import { SECURED_CLUSTER } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'
import { faultsOf } from './visit.ts'

it('counts, pages through, filters and cancels delayed records', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  const { tm } = cluster
  await cluster.createTopic('mail', { partitions: 1 })
  const firstMs = Math.ceil(Date.now() / 60_000) * 60_000 + 3_600_000
  const records = numbers(60).map((n, at) => ({ key: `k${at % 2}`, value: `<b>mail ${n}</b>`, deliverAt: firstMs + at * 60_000 }))
  await tm.producer().send('mail', records)
  const page = await open(context, cluster, '#/topics/mail?tab=delayed')
  const rows = page.getByRole('region', { name: 'Delayed records' }).locator('tbody tr')
  await rows.first().getByText('<b>mail 0</b>').waitFor()
  expect(await page.locator('.figure dd').allTextContents()).toEqual(['60', '0'])
  expect(await faultsOf(page)).toEqual([])
  await page.getByRole('button', { name: 'Next' }).click()
  await rows.first().getByText('mail 50').waitFor()
  await rows.first().getByRole('button', { name: 'Cancel …' }).click()
  await page.getByRole('button', { name: 'Discard record' }).click()
  await page.getByText('Cancelled 1 delayed record.').waitFor()

  await page.getByLabel('Key').fill('k1')
  await page.getByLabel('Due before').fill(new Date(firstMs + 10 * 60_000).toISOString().slice(0, 16))
  await page.getByLabel('Due before').press('Enter')
  await expect.poll(() => rows.count()).toBe(5)
  await page.getByRole('button', { name: 'Cancel matching' }).click()
  await page.getByText('5 delayed records will be discarded').waitFor()
  await page.getByLabel('Type mail to confirm').fill('mail')
  await page.getByRole('button', { name: 'Discard records' }).click()
  await page.getByText('No delayed records match.').waitFor()
  expect(await tm.admin.delayed.count('mail')).toMatchObject({ waiting: 54 })
})
