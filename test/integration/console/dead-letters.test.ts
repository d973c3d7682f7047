/** The dead letters of a queue in the console, when they fill several pages. */
import { expect, it } from 'vitest'
import { forgedLetter, rejectAll, valuesOf } from '../dead-letters/support.ts'
import { OPEN_NODE } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'

it('counts all dead letters, pages through them, and reports redrive progress and skipped records', async (context) => {
  const cluster = await deployConsole(OPEN_NODE)
  const queue = { topic: 'emails', group: 'mailers' }
  await cluster.createTopic('emails', { partitions: 1 })
  await cluster.tm.producer().send('emails', { value: 'first' })
  await rejectAll(cluster.tm, queue, () => 'timeout of 5 s')
  const letters = Array.from({ length: 1200 }, (_, at) => forgedLetter(queue, { reason: 'timeout', partition: at === 0 ? '7' : '0' }))
  await cluster.tm.producer().send('emails.mailers.dead', letters)

  const page = await open(context, cluster, '#/queues/emails/mailers?tab=dead')
  await page.getByText('1,201 dead letters in total.').waitFor()
  const rows = page.getByRole('region', { name: 'Dead letters' }).locator('tbody tr')
  await rows.getByText('first').waitFor()
  await page.getByRole('button', { name: 'Next' }).click()
  await expect.poll(() => rows.getByText('timeout', { exact: true }).count()).toBe(50)

  const lastPage = Promise.withResolvers<void>()
  let pages = 0
  await page.route('**/RedriveDeadLetters', async (route) => {
    if (!(route.request().postDataJSON() as { dryRun: boolean }).dryRun && ++pages > 1) await lastPage.promise
    await route.continue()
  })
  const dialog = page.getByRole('dialog')
  await page.getByLabel('Reasons').getByRole('listitem').filter({ hasText: '1,200' }).getByRole('button', { name: 'Redrive' }).click()
  await dialog.getByText('1 record will be skipped').waitFor()
  await dialog.getByRole('button', { name: 'Redrive' }).click()
  await dialog.getByText('999 of 1,199 redriven').waitFor()
  lastPage.resolve()
  await dialog.waitFor({ state: 'detached' })
  await page.getByText('1 record skipped: the original partition does not exist.').waitFor()
  // The reason is matched exactly, so the dead letter with the reason "timeout of 5 s" is not redriven.
  expect(await valuesOf(cluster.tm, 'emails')).toHaveLength(1 + 1199)
})
