/** The open transactions of a topic in the console. */
import { expect, it, onTestFinished } from 'vitest'
import { numbers } from '../cluster-support.ts'
import { OPEN_NODE } from '../topologies.ts'
import { RawTransaction } from '../transactions/support.ts'
import { deployConsole, open, valuesOn } from './console-support.ts'
import { faultsOf } from './visit.ts'

it('shows the transaction that blocks a partition, and aborts it', async (context) => {
  const cluster = await deployConsole(OPEN_NODE)
  await cluster.createTopic('orders', { partitions: 2 })
  await cluster.tm.producer().send('orders', { partition: 1, value: 'before' })
  const transaction = await RawTransaction.begin(cluster)
  onTestFinished(() => transaction.crash())
  await transaction.send('orders', numbers(1000), 1)
  await cluster.tm.producer().send('orders', { partition: 1, value: 'behind' })
  cluster.entry.aheadMs = 10_000
  await cluster.tm.admin.groups.resetOffsets('billing', 'earliest', { topics: [{ topic: 'orders' }] })
  const page = await open(context, cluster, '#/groups/billing')
  await page.getByText('Open transactions block 1,001 more records in 1 partition').waitFor()
  await page.getByRole('link', { name: 'Show the transactions of orders' }).click()
  await page.getByRole('link', { name: 'Partitions' }).click()
  const notice = page.getByRole('status').filter({ hasText: 'An open transaction is blocking consumers.' })
  expect(await notice.textContent()).toMatch(
    new RegExp(
      `Partition 1 is readable only up to offset 1, .* __tidemark-${transaction.producerId} \\(User:ANONYMOUS\\) has been open for \\d`,
    ),
  )
  await page.getByText(/^blocked at 1 for/).waitFor()
  await notice.getByRole('link', { name: 'Show transactions' }).click()
  await page.getByRole('button', { name: 'Abort …' }).waitFor()
  expect(await faultsOf(page)).toEqual([])
  await page.getByRole('button', { name: 'Abort …' }).click()
  await page.getByRole('button', { name: 'Abort', exact: true }).click()
  await page.getByText('No transaction is open in this topic.').waitFor()
  expect(await notice.count()).toBe(0)
  await expect(transaction.commit()).rejects.toMatchObject({ code: 'TRANSACTION_ABORTED' })

  // The message list skips the aborted records in both directions.
  await page.getByRole('link', { name: 'Messages' }).click()
  await expect.poll(() => valuesOn(page)).toEqual(['behind', 'before'])
  await page.goto(cluster.url('/#/topics/orders?from=earliest'))
  await expect.poll(() => valuesOn(page)).toEqual(['before', 'behind'])
})
