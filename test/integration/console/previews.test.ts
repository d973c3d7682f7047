/** The dialogs of topics and queues do what they have shown, and these pages claim nothing that is unknown. */
import type { Locator, Page } from 'playwright-core'
import { describe, expect, it } from 'vitest'
import { type Deployment, SECURED_CLUSTER } from '../topologies.ts'
import { deployConsole, OUTAGE, open, shareConsole } from './console-support.ts'

const REFUSED = { expected: /status of 4\d\d/ }

async function write(cluster: Deployment, topic: string, count: number): Promise<void> {
  const records = Array.from({ length: count }, () => ({ value: 'job' }))
  await cluster.tm.producer().send(topic, records)
}

async function failFirst({ tm }: Deployment, topic: string, group: string): Promise<void> {
  for await (const job of tm.queue(topic, { group }).receive({ max: 1 })) {
    await job.retry({ after: '1h' })
    break
  }
}

async function confirm(dialog: Locator, name: string, action: string): Promise<void> {
  await dialog.getByLabel('to confirm').fill(name)
  await dialog.getByRole('button', { name: action }).click()
}

async function openDialog(page: Page, button: string): Promise<Locator> {
  await page.getByRole('button', { name: button }).click()
  return page.getByRole('dialog')
}

describe.each([SECURED_CLUSTER])('$name', () => {
  const deployment = shareConsole(SECURED_CLUSTER)

  async function filled(topic: string, count: number): Promise<Deployment> {
    const cluster = deployment()
    await cluster.createTopic(topic, { partitions: 1 })
    await write(cluster, topic, count)
    return cluster
  }

  it('previews a shorter retention, and previews again if a group appears', async (context) => {
    const cluster = await filled('orders', 1000)
    const { admin } = cluster.tm
    const page = await open(context, cluster, '#/topics/orders?tab=settings', REFUSED)
    await page
      .getByRole('row', { name: /^retention\.ms/ })
      .getByRole('button')
      .click()
    const dialog = page.getByRole('dialog')
    await dialog.getByLabel('Value').fill('30')
    await dialog.getByText('With retention.ms=30ms, up to 1,000 records will be deleted.').waitFor()
    expect(await dialog.getByRole('button', { name: 'Change' }).isDisabled()).toBe(true)
    await admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset: 100n }] })
    await confirm(dialog, 'orders', 'Change')
    await dialog.getByRole('alert').getByText('the preview is outdated').waitFor()
    await dialog.locator('.effects').getByText('billing has 900 unread records').waitFor()
    expect((await admin.describeTopic('orders')).configs).not.toHaveProperty(['retention.ms'])
    await confirm(dialog, 'orders', 'Change')
    await dialog.waitFor({ state: 'detached' })
    expect((await admin.describeTopic('orders')).configs).toHaveProperty(['retention.ms'])
  })

  it('lists the dependents of a topic, and does not delete it once it has another', async (context) => {
    const cluster = await filled('sales', 984)
    const { admin } = cluster.tm
    await cluster.createTopic('copy', { partitions: 1 })
    await failFirst(cluster, 'sales', 'workers')
    await cluster.tm.producer().send('sales', { value: 'later', delay: '1h' })
    await admin.groups.resetOffsets('reports', 'earliest', { topics: [{ topic: 'sales' }] })
    await admin.routes.create('copier', { from: 'sales', to: 'copy' })
    const page = await open(context, cluster, '#/topics/sales?tab=partitions', REFUSED)
    const dialog = await openDialog(page, 'Delete')
    const effects = await dialog.locator('.effects').innerText()
    for (const text of [
      'Deletes 984 records',
      'workers loses 984 unfinished jobs',
      '1 delayed record',
      'reports loses 984',
      'route copier',
    ])
      expect(effects).toContain(text)
    await admin.schedules.create('nightly', { to: 'sales', cron: '@yearly', value: 'close' })
    await confirm(dialog, 'sales', 'Delete')
    await dialog.getByRole('alert').getByText('the preview is outdated').waitFor()
    await dialog.locator('.effects').getByText('The schedule nightly').waitFor()
    await confirm(dialog, 'sales', 'Delete')
    await page.getByRole('heading', { name: 'Topics' }).waitFor()
    expect((await admin.listTopics()).map(({ name }) => name)).not.toContain('sales')
  })

  it('purges only the jobs that it has shown, and says that they are dead letters', async (context) => {
    const queue = { topic: 'mail.senders.dead', group: 'senders' }
    const cluster = await filled(queue.topic, 5)
    await failFirst(cluster, queue.topic, queue.group)
    const dialog = await openDialog(await open(context, cluster, `#/queues/${queue.topic}/senders`), 'Purge')
    await dialog.getByText('Discards 4 ready jobs and 1 job awaiting a retry').waitFor()
    await dialog.getByText('these jobs are dead letters').waitFor()
    await write(cluster, queue.topic, 40)
    await confirm(dialog, queue.topic, 'Purge')
    await dialog.waitFor({ state: 'detached' })
    expect(await cluster.tm.admin.queues.describe(queue)).toMatchObject([{ ready: 40, delayed: 0 }])
  })

  it('keeps the Pause dialog while someone else pauses, and names the queues of the group', async (context) => {
    const cluster = await filled('first', 1)
    await filled('second', 1)
    for (const topic of ['first', 'second']) await failFirst(cluster, topic, 'both')
    const page = await open(context, cluster, '#/queues/first/both')
    const dialog = await openDialog(page, 'Pause')
    await dialog.getByText('first, second').waitFor()
    await cluster.tm.admin.groups.pause('both')
    await page.getByText('paused', { exact: true }).waitFor()
    await dialog.getByRole('button', { name: 'Pause' }).click()
    await dialog.waitFor({ state: 'detached' })
    expect(await cluster.tm.admin.queues.describe({ group: 'both' })).toMatchObject([{ paused: true }, { paused: true }])
  })

  it('titles an AMQP queue with its name, and points out an unknown queue', async (context) => {
    const cluster = await filled('plain', 1)
    const queue = { kind: 'queue', name: 'my queue/é' } as const
    await cluster.tm.admin.amqp.declare(queue)
    const page = await open(context, cluster, '#/exchanges?tab=queue')
    await page.getByRole('link', { name: queue.name }).click()
    await page.getByRole('heading', { name: queue.name }).waitFor()
    await expect.poll(() => page.title()).toBe('my queue/é · tidemark')
    await page.goto(page.url().replace(/#.*/, '#/queues/plain/typo'))
    await page.getByText('Group typo has no queue').waitFor()
    expect(await page.locator('.figures').count()).toBe(0)
    await cluster.tm.admin.amqp.delete(queue)
  })
})

it('shows no node as up without a quorum', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  await Promise.all(cluster.nodes.filter((node) => node !== cluster.entry).map((node) => node.stop()))
  const page = await open(context, cluster, '', { expected: OUTAGE })
  await page.getByText('No active controller, 1 of 3 nodes responding').waitFor()
  await expect.poll(() => page.getByText('unknown (no controller)').count()).toBe(3)
})
