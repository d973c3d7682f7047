/** The lists of a queue's jobs, and the page of one job with its actions. */
import type { Page } from 'playwright-core'
import { describe, expect, it } from 'vitest'
import { lettersOf, newQueue, startFailingWorker, startWorker, textQueue, times } from '../jobs/job-support.ts'
import { SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { open, shareConsole } from './console-support.ts'
import { faultsOf } from './visit.ts'

const HTML = '<img src=x>'

const jobOn = (page: Page) => page.getByRole('region', { name: 'Job', exact: true })
const textOn = (page: Page, label: string) => jobOn(page).getByLabel(label, { exact: true }).textContent()
const openJob = (page: Page, value: string) => page.getByRole('row').filter({ hasText: value }).getByRole('link').click()

async function confirm(page: Page, name: string): Promise<void> {
  await jobOn(page).getByRole('button', { name }).click()
  await page.getByRole('dialog').getByRole('button', { name }).click()
  await page.getByRole('dialog').waitFor({ state: 'detached' })
}

/** The sorted values on all pages of a tab. */
async function listed(page: Page, tab: string): Promise<string[]> {
  await page.getByRole('link', { name: tab, exact: true }).click()
  await page.locator('.tabs [aria-current]', { hasText: tab }).waitFor()
  const values: string[] = []
  const next = page.getByRole('button', { name: 'Next', exact: true, disabled: false })
  for (let number = 2; ; number++) {
    await page.locator('.table, div.empty').waitFor()
    values.push(...(await page.locator('td.wide code').allTextContents()))
    if ((await next.count()) === 0) return values.sort()
    await next.click()
    await page.getByText(`Page ${number}`).waitFor()
  }
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology)

  it('follows a failed flow from the overview to its error, retries it and shows it completed', async (context) => {
    const cluster = deployment()
    const [payments, shipments] = [await newQueue(cluster, 'payments'), await newQueue(cluster, 'shipments')]
    const payment = await payments.add(HTML)
    await shipments.add('parcel', { after: [payment] })
    const [bank, warehouse] = [startFailingWorker(payments, [HTML]), startWorker(shipments)]
    await expect.poll(() => lettersOf(cluster.tm, 'shipments')).toEqual(['parcel'])

    const page = await open(context, cluster)
    await page.getByRole('listitem').filter({ hasText: 'Queue shipments (g): 1 in the last hour' }).getByRole('link').click()
    await openJob(page, 'parcel')
    await page.getByText(`${payment} (failed)`).waitFor()
    await page.getByRole('link', { name: `the bank refuses ${HTML}` }).click()
    expect(await textOn(page, 'Stack trace')).toMatch(/refuses <img src=x>\n.*chargeCard/)
    expect(await textOn(page, 'Value')).toBe(HTML)
    expect(await page.locator('main img').count()).toBe(0)
    expect(await faultsOf(page)).toEqual([])
    bank.failing.clear()
    await confirm(page, 'Retry')
    await jobOn(page).getByText('completed', { exact: true }).waitFor()
    await page.goBack()
    await page.getByText(`${payment} (completed)`).waitFor()
    expect(await textOn(page, 'Result')).toBe('PARCEL')
    await page.getByText(/^Completed1$/).waitFor()
    expect([bank.started, warehouse.started]).toEqual([[HTML, HTML], ['parcel']])
    await Promise.all([bank.stop(), warehouse.stop()])
  })

  it('lists every job once under its state, across pages and partitions', async (context) => {
    const cluster = deployment()
    const queue = await newQueue(cluster, 'mails', { partitions: 2 })
    const [done, fresh] = [times(60, (at) => `done ${at}`).sort(), times(60, (at) => `fresh ${at}`).sort()]
    const addAll = (values: string[]) => Promise.all(values.map((value, at) => queue.add(value, { partition: at % 2 })))
    const [slow = '', flaky = '', ...ids] = await addAll(['slow', 'flaky', ...done])
    await queue.add('blocked', { after: [slow] })
    const worker = startWorker(queue, { concurrency: 10, retry: { attempts: 2, backoff: '1h', backoffMax: '1h' } }, ({ value }) => {
      if (value === 'flaky') throw new Error('timeout')
      return value === 'slow' ? new Promise(() => {}) : undefined
    })
    await Promise.all(ids.map((id) => queue.result(id)))
    await expect.poll(async () => (await queue.status(flaky)).state).toBe('delayed')
    const page = await open(context, cluster, '#/queues/mails/g')
    expect(await listed(page, 'Blocked')).toEqual(['blocked'])
    expect(await listed(page, 'In flight')).toEqual(['slow'])
    expect(await listed(page, 'Retrying')).toEqual(['flaky'])
    expect(await listed(page, 'Completed')).toEqual(done)

    await cluster.tm.admin.groups.pause('g')
    context.onTestFinished(() => cluster.tm.admin.groups.resume('g'))
    await cluster.untilInSync()
    await addAll(fresh)
    await queue.cancel(await queue.add('unwanted'))
    expect(await listed(page, 'Next jobs')).toEqual(['blocked', 'flaky', ...fresh, 'slow'])
    expect(await listed(page, 'Waiting')).toEqual(['blocked', ...fresh])
    expect(await listed(page, 'Cancelled')).toEqual(['unwanted'])
    expect(await listed(page, 'Completed')).toEqual(done)
    await worker.stop()
  })

  it('lists the jobs that follow a page of jobs whose records are deleted', async (context) => {
    const cluster = deployment()
    const queue = await newQueue(cluster, 'trimmed')
    await Promise.all(times(61, (at) => queue.add(`job ${at}`)))
    const worker = startWorker(queue, { concurrency: 61 }, () => new Promise(() => {}))
    await expect.poll(() => worker.started).toHaveLength(61)
    await cluster.tm.admin.deleteRecords('trimmed', 0, 60n)
    expect(await listed(await open(context, cluster, '#/queues/trimmed/g'), 'In flight')).toEqual(['job 60'])
    await worker.stop()
  })

  it('counts and shows delayed jobs, runs one now and cancels another', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('reminders', { partitions: 2 })
    const queue = textQueue(cluster.tm, 'reminders', 'vidéo.hd/1')
    for (const value of ['early', 'never']) await queue.add(value, { delay: '2d' })
    const worker = startWorker(queue)
    const page = await open(context, cluster, `#/queues/reminders/${encodeURIComponent('vidéo.hd/1')}?tab=delayed`)
    await page.getByText(/^Delayed2$/).waitFor()
    await openJob(page, 'never')
    await confirm(page, 'Cancel job')
    await page.goBack()
    await expect.poll(() => page.locator('td.wide code').allTextContents()).toEqual(['early'])
    await openJob(page, 'early')
    expect(await textOn(page, 'Value')).toBe('early')
    await confirm(page, 'Run now')
    expect(await textOn(page, 'Result')).toBe('EARLY')
    await worker.stop()
  })

  it('shows the value and the stack of a job without an outcome, and redrives only that job', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('plain', { partitions: 1 })
    for (const value of ['first', HTML, 'last']) await cluster.tm.producer().send('plain', { value })
    for await (const job of cluster.tm.queue('plain', { group: 'g' }).receive({ max: 1 })) {
      await job.reject(new Error('mailbox full'))
      if (job.offset === 2n) break
    }
    await expect.poll(() => lettersOf(cluster.tm, 'plain')).toHaveLength(3)
    const page = await open(context, cluster, '#/queues/plain/g')
    for (const tab of ['All finished', 'Failed']) expect(await listed(page, tab)).toEqual([HTML, 'first', 'last'])
    await openJob(page, HTML)
    expect(await textOn(page, 'Stack trace')).toMatch(/mailbox full\n.*job-dashboard/)
    expect(await textOn(page, 'Value')).toBe(HTML)
    await confirm(page, 'Redrive')
    expect(await lettersOf(cluster.tm, 'plain')).toEqual(['first', 'last'])
  })

  it.runIf(topology === SECURED_CLUSTER)(
    'shows values and stacks only with read on the topic, and Retry only with read on the group',
    async (context) => {
      const cluster = deployment()
      const queue = await newQueue(cluster, 'cards')
      const id = await queue.add('secret')
      await queue.add('secret', { delay: '1d' })
      const worker = startFailingWorker(queue, ['secret'])
      await expect.poll(() => lettersOf(cluster.tm, 'cards')).toHaveLength(1)
      await worker.stop()
      const { token } = await cluster.createUser('viewer', [
        { operation: 'describe', topic: '*' },
        { operation: 'describe', group: 'g' },
      ])
      const page = await open(context, cluster, '', { token, expected: /403/ })
      for (const tab of ['jobs', 'finished', 'delayed', 'dead', 'job&offset=0&letter=cards.g.dead:0:0', `job&id=${id}`]) {
        await page.goto(cluster.url(`/#/queues/cards/g?tab=${tab}`))
        await page.reload()
        await page.getByText('TOPIC_AUTHORIZATION_FAILED').first().waitFor()
        expect(await page.content()).not.toMatch(/secret|chargeCard/)
      }
      await cluster.admin.admin.rules.add([{ user: 'viewer', operation: 'read', topic: 'cards' }])
      await cluster.untilInSync()
      await page.reload()
      expect(await textOn(page, 'Stack trace')).toContain('chargeCard')
      expect(await textOn(page, 'Value')).toBe('secret')
      expect(await page.getByRole('button', { name: 'Retry' }).count()).toBe(0)
      expect(await listed(page, 'All finished')).toEqual(['secret'])
    },
  )

  it('writes a record with headers', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('orders', { partitions: 1 })
    const page = await open(context, cluster, '#/topics/orders')
    await page.getByRole('button', { name: 'Write message' }).click()
    const dialog = page.getByRole('dialog')
    await dialog.getByLabel('Value').fill('order')
    const write = async (headers: string): Promise<void> => {
      await dialog.getByLabel('Headers').fill(headers)
      await dialog.getByRole('button', { name: 'Write' }).click()
    }
    await write('type')
    await dialog.getByText('not in the form name=value').waitFor()
    await write('type=a=b\n\ntag=1\ntag=2')
    await dialog.waitFor({ state: 'detached' })
    const response = await cluster.fetch('/topics/orders/records?from=earliest')
    expect(await response.json()).toMatchObject({ records: [{ headers: { type: 'a=b', tag: ['1', '2'] } }] })
  })
})
