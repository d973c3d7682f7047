/** Dropping and redriving dead letters and cancelling delayed records, when the state changes after the preview. */
import type { Page } from 'playwright-core'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { Originals } from '../../../broker/queues/dead-letters/originals.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { forgedLetter, lettersOf, numbered, rejectAll, valuesOf } from '../dead-letters/support.ts'
import { type Deployment, SECURED_CLUSTER } from '../topologies.ts'
import { deployConsole, OUTAGE, open, shareConsole } from './console-support.ts'
import { faultsOf } from './visit.ts'

afterEach(() => void vi.restoreAllMocks())

async function fail({ tm }: Deployment, topic: string, count: number, reasonOf?: (offset: bigint) => string): Promise<void> {
  await tm.producer().send(topic, numbered(count))
  await rejectAll(tm, { topic, group: 'g' }, reasonOf)
}

async function confirm(page: Page, action: string, name?: string): Promise<void> {
  const dialog = page.getByRole('dialog')
  if (name !== undefined) await dialog.getByRole('textbox').fill(name)
  await dialog.getByRole('button', { name: action }).click()
  await dialog.waitFor({ state: 'detached' })
}

describe('on three nodes', () => {
  const deployment = shareConsole(SECURED_CLUSTER)

  it.for([
    ['Drop', 'dropped'],
    ['Redrive', 'redriven'],
  ] as const)('%s covers only the previewed letters', async ([action, done], context) => {
    const [cluster, topic] = [deployment(), done]
    await cluster.createTopic(topic, { partitions: 2 })
    await fail(cluster, topic, 5)
    const page = await open(context, cluster, `#/queues/${topic}/g?tab=dead`)
    await page.getByLabel('Reasons').getByRole('button', { name: action }).click()
    await page.getByText('5 records with the reason “failed” will be').waitFor()
    await fail(cluster, topic, 40)
    await confirm(page, action, action === 'Drop' ? topic : undefined)
    expect(await lettersOf(cluster.tm, { topic, group: 'g' })).toHaveLength(40)
    await page.getByText(`5 of 5 ${done}.`).waitFor()
  })

  it('drops only the selected letters that were previewed, and not one that has failed again', async (context) => {
    const [cluster, queue] = [deployment(), { topic: 'picked', group: 'g' }]
    await cluster.createTopic('picked', { partitions: 1 })
    await fail(cluster, 'picked', 3)
    const page = await open(context, cluster, '#/queues/picked/g?tab=dead')
    for (const offset of [0, 1]) await page.getByLabel(`Select job 0:${offset}`, { exact: true }).check()
    await page.getByRole('group', { name: 'Selected letters' }).getByRole('button', { name: 'Drop' }).click()
    await page.getByText('2 records will be dropped').waitFor()
    await cluster.tm.admin.queues.deadLetters.redrive(queue, { key: 'k0' })
    await fail(cluster, 'picked', 1)
    await confirm(page, 'Drop', 'picked')
    await page.getByText('1 of 2 dropped.').waitFor()
    expect((await lettersOf(cluster.tm, queue)).map(({ origin }) => origin.offset).sort((a, b) => Number(a - b))).toEqual([2n, 3n, 4n])
  })

  it('searches, selects and drops letters with many reasons, and then reports no problem', async (context) => {
    const [cluster, queue] = [deployment(), { topic: 'many', group: 'g' }]
    await cluster.createTopic('many', { partitions: 1 })
    await fail(cluster, 'many', 500, (offset) => `${offset % 2n === 0n ? 'timeout' : 'refused'} ${offset} ${'long '.repeat(42)}`)
    const page = await open(context, cluster, '#/queues/many/g?tab=dead')
    await page.getByText('the 20 most frequent of 500 reasons').waitFor()
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 800 })
      const box = await page.getByLabel('Reasons').getByRole('button', { name: 'Drop' }).last().boundingBox()
      expect(Number(box?.x) + Number(box?.width)).toBeLessThanOrEqual(width)
    }
    const selected = page.getByRole('group', { name: 'Selected letters' })
    const refused = async (): Promise<bigint[]> =>
      (await lettersOf(cluster.tm, queue, { reason: 'refused' })).map(({ origin }) => origin.offset)
    const [first, second, kept, third, single, ...rest] = await refused()
    for (const offset of [first, second, third]) await page.getByLabel(`Select job 0:${offset}`, { exact: true }).check()
    await selected.getByRole('button', { name: 'Drop' }).click()
    await page.getByText('3 records will be dropped').waitFor()
    await confirm(page, 'Drop', 'many')
    await selected.getByText('0 selected').waitFor()
    await page.getByLabel(`Select job 0:${single}`, { exact: true }).check()
    await selected.getByRole('button', { name: 'Redrive' }).click()
    await confirm(page, 'Redrive')
    expect((await valuesOf(cluster.tm, 'many')).slice(500)).toEqual([`${single}`])

    await page.getByLabel('Reason contains').fill('timeout')
    await page.getByText('Found 250 matching letters.').waitFor()
    expect(await faultsOf(page)).toEqual([])
    await page.getByRole('group', { name: 'Matching letters' }).getByRole('button', { name: 'Drop all' }).click()
    await confirm(page, 'Drop', 'many')
    await page.getByText('Found 0 matching letters.').waitFor()
    expect(await refused()).toEqual([kept, ...rest])

    await page.getByRole('link', { name: 'Overview' }).click()
    await page.getByText('246 in the last hour').waitFor()
    await cluster.tm.admin.queues.deadLetters.drop(queue)
    await page.reload()
    await page.getByText('Everything is fine').waitFor()
  })

  it('shows the progress of a search, and what a stopped search left out', async (context) => {
    const [cluster, queue] = [deployment(), { topic: 'long', group: 'g' }]
    await cluster.createTopic('long', { partitions: 1 })
    await fail(cluster, 'long', 1)
    await cluster.tm.producer().send('long.g.dead', Array(1200).fill(forgedLetter(queue, { reason: 'timeout' })))
    const page = await open(context, cluster, '#/queues/long/g?tab=dead')
    const release = Promise.withResolvers<void>()
    await page.route('**/ListDeadLetters', async (route) => {
      const { filter, pageToken } = route.request().postDataJSON() as { filter?: object; pageToken: string }
      if (filter !== undefined && pageToken !== '') await release.promise
      await route.continue()
    })
    await page.getByLabel('Reason contains').fill('time')
    await page.getByText('Searching at offset 1,001 of partition 0: 1,000 matching letters so far.').waitFor()
    await page.getByRole('button', { name: 'Stop' }).click()
    await page.getByText('The rest was not searched.').waitFor()
    release.resolve()
    await page.getByRole('button', { name: 'Search again' }).click()
    await page.getByText('Found 1,200 matching letters, of which the first 1,000 are listed.').waitFor()
  })

  it('cancels only the previewed delayed records, and none while a time is incomplete', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('later', { partitions: 1 })
    const send = (count: number, time: string) =>
      cluster.tm.producer().send('later', Array(count).fill({ value: 'v', deliverAt: Date.parse(time) }))
    const day = new Date(Date.now() + 3 * 86_400_000).toISOString().slice(0, 10)
    await Promise.all([send(15, `${day}T08:00Z`), send(97, `${day}T12:00Z`)])
    const page = await open(context, cluster, `#/topics/later?tab=delayed&dueBefore=${day}`)
    const button = page.getByRole('search').getByRole('button', { name: 'Cancel' })
    await page.getByText('A due time is incomplete.').waitFor()
    expect(await button.isDisabled()).toBe(true)
    await page.getByRole('button', { name: 'Clear the times' }).click()
    await button.getByText('Cancel all').waitFor()
    await page.getByLabel('Due before').pressSequentially('0101')
    await page.getByText('A due time is incomplete.').waitFor()
    expect(await button.isDisabled()).toBe(true)

    await page.getByLabel('Due before').fill(`${day}T10:00`)
    await button.click()
    await page.getByText('15 delayed records will be discarded').waitFor()
    await send(40, `${day}T07:00Z`)
    await confirm(page, 'Discard records', 'later')
    expect(await cluster.tm.admin.delayed.count('later')).toMatchObject({ waiting: 97 + 40 })
  })
})

it('redrives each letter once when the leader stops during the redrive', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER, { failover: true })
  await cluster.createTopic('orders', { partitions: 1 })
  await fail(cluster, 'orders', 20)
  const page = await open(context, cluster, '#/queues/orders/g?tab=dead', { expected: OUTAGE })
  await page.getByLabel('Reasons').getByRole('button', { name: 'Redrive' }).click()
  await page.getByText('20 records with the reason').waitFor()

  const leader = await cluster.leaderOf('orders')
  const { append } = Originals.prototype
  const stopped = Promise.withResolvers<void>()
  vi.spyOn(Originals.prototype, 'append').mockImplementationOnce(async function (this: Originals, ...request) {
    await append.apply(this, request)
    stopped.resolve(leader.stop())
    await expect.poll(() => cluster.leaderOf('orders').then(({ nodeId }) => nodeId)).not.toBe(leader.nodeId)
    throw new TidemarkError('UNAVAILABLE', 'connection lost', { outcome: 'indeterminate' })
  })
  await confirm(page, 'Redrive')
  await stopped.promise
  await page.getByText('20 of 20 redriven.').waitFor()
  await page.getByText('No dead letters.').waitFor()
  const values = await valuesOf(cluster.tm, 'orders')
  expect(values.slice(20).sort()).toEqual(values.slice(0, 20).sort())
})
