/** The console's live view and message list while a topic grows, loses records, or receives records faster than they can be shown. */
import { describe, expect, it } from 'vitest'
import { TOPOLOGIES } from '../topologies.ts'
import { open, shareConsole, valuesOn } from './console-support.ts'

function records(from: number, to: number, partition = 0): { value: string; partition: number }[] {
  return Array.from({ length: to - from }, (_, at) => ({ value: `${from + at}`, partition }))
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology)

  it('shows added partitions from their first record, and reports records that were deleted before it read them', async (context) => {
    const cluster = deployment()
    const { admin } = cluster.admin
    await cluster.createTopic('orders', { partitions: 1 })
    const write = async (...values: ReturnType<typeof records>) => (await cluster.connect()).producer().send('orders', values)
    await write(...records(0, 1))
    const page = await open(context, cluster, '#/topics/orders', { expected: /400/ })
    await expect.poll(() => valuesOn(page)).toEqual(['0'])

    await admin.growTopic('orders', 2)
    await write(...records(1, 3, 1))
    await expect.poll(() => valuesOn(page)).toEqual(['2', '1', '0'])

    await page.getByLabel('Live').uncheck()
    await admin.growTopic('orders', 3)
    await write(...records(3, 6))
    await write(...records(6, 8, 2))
    await admin.deleteRecords('orders', 0, 3n)
    await admin.deleteRecords('orders', 2, 1n)
    await page.getByLabel('Live').check()
    await expect.poll(async () => (await valuesOn(page)).toSorted()).toEqual(['0', '1', '2', '5', '7'])
    await page.getByText('The live view missed 2 deleted messages of partition 0.').waitFor()
    await page.getByText('The live view missed 1 deleted message of partition 2.').waitFor()
    expect(await page.getByRole('alert').count()).toBe(0)
  })

  it('pages back to the oldest retained record, and reports when the live view skips ahead', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('orders', { partitions: 1 })
    const producer = (await cluster.connect()).producer()
    await producer.send('orders', records(0, 300))
    const page = await open(context, cluster, '#/topics/orders?live=off', { expected: /400/ })
    const more = page.getByRole('button', { name: 'Load more' })
    await more.click()
    await expect.poll(() => valuesOn(page)).toHaveLength(100)
    await cluster.admin.admin.deleteRecords('orders', 0, 190n)
    await more.click()
    const left = records(190, 300).map(({ value }) => value)
    await expect.poll(() => valuesOn(page)).toEqual(left.toReversed())
    expect([await more.count(), await page.getByRole('alert').count()]).toEqual([0, 0])

    await producer.send('orders', records(300, 2000))
    const skipped = page.waitForResponse(/from=latest/)
    await page.getByLabel('Live').check()
    await page.getByText('Some messages were skipped').waitFor()
    await skipped
    await producer.send('orders', records(2000, 2001))
    await expect.poll(async () => (await valuesOn(page))[0]).toBe('2000')
  })
})
