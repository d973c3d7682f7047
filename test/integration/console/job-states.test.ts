/** What the console says about retrying, cancelled and dependent jobs. */
import type { Page } from 'playwright-core'
import { expect, it } from 'vitest'
import { failureOf, lettersOf, newQueue, startFailingWorker, startWorker } from '../jobs/job-support.ts'
import { SECURED_CLUSTER } from '../topologies.ts'
import { open, shareConsole } from './console-support.ts'

const deployment = shareConsole(SECURED_CLUSTER)

const valuesIn = (page: Page, list: string) => page.getByRole('region', { name: list }).locator('td.wide code').allTextContents()

it('shows why and when a job is retried, and does not cancel it once it has completed', async (context) => {
  const queue = await newQueue(deployment(), 'orders')
  const worker = startFailingWorker(queue, ['<img src=x>'], { retry: { backoff: '1h' } })
  const id = await queue.add('<img src=x>')
  await expect.poll(() => queue.status(id)).toMatchObject({ state: 'delayed' })
  const page = await open(context, deployment(), '#/queues/orders/g?tab=retrying')
  await page.getByRole('row', { name: /UTC.*the bank refuses <img src=x>/ }).waitFor()
  await page.getByRole('link', { name: '0:0' }).click()
  const job = page.getByRole('region', { name: 'Job', exact: true })
  await job.getByText('Next attempt').waitFor()
  expect(await job.textContent()).toMatch(/Next attempt\d.*Recent errorsAttempt 1, .*the bank refuses <img src=x>/)

  await job.getByRole('button', { name: 'Cancel job …' }).click()
  worker.failing.clear()
  await queue.runNow(id)
  await queue.result(id)
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel job' }).click()
  await page.getByRole('dialog').getByText('had no effect').waitFor()
  expect((await queue.status(id)).state).toBe('completed')
  await worker.stop()
})

it('lists a cancelled job that is due later as cancelled, and explains one whose delayed record is gone', async (context) => {
  const queue = await newQueue(deployment(), 'reminders')
  await queue.add('kept', { delay: '2h' })
  await queue.cancel(await queue.add('unwanted', { delay: '2h' }))
  await queue.cancel(await queue.add('written'))
  const page = await open(context, deployment(), '#/queues/reminders/g?tab=cancelled')
  await expect.poll(async () => (await valuesIn(page, 'Cancelled jobs')).sort()).toEqual(['unwanted', 'written'])
  await page.getByRole('link', { name: 'Delayed', exact: true }).click()
  await expect.poll(() => valuesIn(page, 'Delayed jobs')).toEqual(['kept'])
  await page
    .locator('.figure')
    .filter({ hasText: /^Delayed1$/ })
    .waitFor()
  await page.getByRole('row', { name: /kept/ }).getByRole('link').click()
  await page.getByRole('button', { name: 'Run now …' }).waitFor()
  await deployment().tm.admin.delayed.cancel('reminders', { all: true })
  await page.locator('.job').getByText('cancelled', { exact: true }).waitFor()
  await page.getByText('its delayed record was cancelled').waitFor()
})

it('retries the dependents of a flow after its root was redriven', async (context) => {
  const { tm } = deployment()
  const [pay, ship] = [await newQueue(deployment(), 'pay'), await newQueue(deployment(), 'ship')]
  const [payer, shipper] = [startFailingWorker(pay, ['root']), startWorker(ship)]
  const root = await pay.add('root')
  const child = await ship.add('child', { after: [root] })
  const grandchild = await ship.add('grandchild', { after: [child] })
  await failureOf(ship.result(grandchild))
  await expect.poll(async () => [...(await lettersOf(tm, 'pay')), ...(await lettersOf(tm, 'ship'))]).toHaveLength(3)
  const page = await open(context, deployment(), `#/queues/ship/g?tab=job&id=${grandchild}`)
  await page.getByText('Retry that job to resume this one.').waitFor()
  payer.failing.clear()
  await tm.admin.queues.deadLetters.redrive({ topic: 'pay', group: 'g' })
  await expect.poll(() => pay.status(root)).toMatchObject({ state: 'completed' })
  await page.reload()
  await page.getByRole('button', { name: 'Retry with dependencies' }).click()
  await page.getByText('2 failed jobs will run again').waitFor()
  await page.getByRole('dialog').getByRole('button', { name: 'Retry' }).click()
  await page.getByLabel('Result').getByText('GRANDCHILD').waitFor()
  await Promise.all([payer.stop(), shipper.stop()])
})
