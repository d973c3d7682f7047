/** The overview of a real cluster: problems, failed checks, limited permissions, and disk usage. */
import type { Locator, Page } from 'playwright-core'
import { describe, expect, it } from 'vitest'
import { Receiver } from '../webhooks/push-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { gapsOn, open, OUTAGE, shareConsole } from './console-support.ts'
import { faultsOf } from './visit.ts'

function problem(page: Page, text: string | RegExp): Locator {
  return page.getByRole('region', { name: 'Health' }).getByRole('listitem').filter({ hasText: text })
}

function linkOf(item: Locator): Promise<string | null> {
  return item.getByRole('link').getAttribute('href')
}

function json(body: object, headers: object = {}) {
  return { method: 'POST', headers: { ...headers, 'content-type': 'application/json' }, body: JSON.stringify(body) }
}

function fromStart(cluster: Deployment, group: string, topic: string): Promise<unknown> {
  return cluster.tm.admin.groups.resetOffsets(group, 'earliest', { topics: [{ topic }] })
}

async function settleOne({ tm }: Deployment, topic: string, group: string, outcome: 'ack' | 'reject' | 'release'): Promise<void> {
  for await (const job of tm.queue(topic, { group }).receive({ max: 1 })) {
    if (outcome === 'ack') await job.ack()
    if (outcome === 'reject') await job.reject('no address')
    if (outcome === 'release') await job.retry({ after: 0 })
    break
  }
}

/** Creates one problem of each kind, and six stalled queues. */
async function causeProblems(cluster: Deployment): Promise<void> {
  const { tm } = cluster
  await Promise.all(['orders', 'reports', 'logs'].map((topic) => cluster.createTopic(topic, { partitions: 1 })))
  await tm.producer().send('orders', [{ value: '1' }, { value: '2' }, { value: '3' }])
  await tm.producer().send('reports', { value: 'old', timestamp: Date.now() - 600_000 })
  const receiver = await Receiver.start()
  receiver.reply = (_, response) => void response.writeHead(500).end('<b>down</b>')
  await tm.admin.push.create('invoices', { topic: 'orders', url: receiver.url, start: 'earliest' })
  await Promise.all(Array.from({ length: 6 }, (_, at) => settleOne(cluster, 'reports', `printers-${at}`, 'release')))
  await settleOne(cluster, 'orders', 'mailers', 'ack')
  await settleOne(cluster, 'orders', 'mailers', 'reject')
  await tm.producer().send('logs', [{ value: '1' }, { value: '2' }, { value: '3' }])
  await settleOne(cluster, 'logs', 'indexers', 'ack')
  await tm.admin.deleteRecords('logs', 0, 'all')
  await expect
    .poll(async () => (await cluster.fetch('/tidemark.v1.Queues/DescribeQueues', json({}))).text())
    .toContain('QUEUE_JOBS_EXPIRED')
  await fromStart(cluster, 'archive', 'orders')
  await tm.admin.groups.pause('archive')
  await using consumer = tm.consumer('orders', { group: 'billing', start: 'earliest' })
  void consumer.run(() => Promise.reject(new Error('no total')), { onFailure: 'dead-letter' })
  const written = async (topic: string): Promise<number> => (await (await cluster.fetch(`/topics/${topic}/records`)).json()).records?.length
  await expect.poll(() => Promise.all(['orders.billing.dead', 'orders.mailers.dead'].map(written))).toEqual([3, 1])
  await receiver.count(1)
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology, { settings: { pushAllow: ['127.0.0.1'], retentionCheckMs: 500 } })

  it('shows "Everything is fine" only when every check has succeeded', async (context) => {
    const page = await open(context, deployment(), '', { expected: OUTAGE })
    await page.getByText('Everything is fine').waitFor()
    expect(await page.getByRole('list', { name: 'Legend of Throughput' }).textContent()).toMatch(/^Written .*Read /)

    const release = Promise.withResolvers<void>()
    await page.route('**/ListSubscriptions', (route) => release.promise.then(() => route.abort()))
    await page.reload()
    await page.getByText('Checking …').waitFor()
    release.resolve()
    await page.getByText('Not everything could be checked').waitFor()
    await problem(page, 'Could not check webhooks').waitFor()
    await page.unroute('**/ListSubscriptions')
    await page.getByText('Everything is fine').waitFor()
  })

  it('shows the disk usage of every node', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('pictures', { partitions: 1 })
    const leader = await cluster.leaderOf('pictures')
    const diskUsage = async (): Promise<Record<string, string>> => {
      const init = json({ diskUsageOnly: true })
      return (await (await cluster.fetch(`/nodes/${leader.nodeId}/tidemark.v1.Log/DescribeLogs`, init)).json()).diskUsage
    }
    leader.files.capacityBytes = 2 ** 40
    const before = await diskUsage()
    await cluster.tm.producer().send('pictures', { value: crypto.getRandomValues(new Uint8Array(60_000)) })
    const { logBytes, freeBytes, totalBytes } = await diskUsage()
    expect(Number(logBytes) - Number(before['logBytes'])).toBeGreaterThan(60_000)
    expect(Number(before['freeBytes']) - Number(freeBytes)).toBeGreaterThan(60_000)
    expect(Number(totalBytes)).toBe(2 ** 40)

    const page = await open(context, cluster, '#/cluster')
    await expect.poll(() => page.getByRole('row', { name: /( [\d.,]+ (.i)?B){3}/ }).count()).toBe(cluster.nodes.length)
    await page.getByRole('row', { name: new RegExp(`^${leader.nodeId} .* 1 TiB`) }).waitFor()
  })

  it('lists problems with links to their pages, even if the clock of the browser is wrong', async (context) => {
    const cluster = deployment()
    await causeProblems(cluster)
    // Open another page first. Playwright's clock starts in 1970, so the overview must not load until the clock is set.
    const page = await open(context, cluster, '#/topics')
    await page.clock.setSystemTime(Date.now() + 86_400_000)
    await page.reload()
    await page.getByRole('link', { name: 'Overview' }).click()
    await page.getByText('Something is wrong').waitFor()
    expect(await linkOf(problem(page, /^failing Webhook invoices: .*500: <b>down<\/b>/))).toBe('#/webhooks/invoices')
    expect(await linkOf(problem(page, 'stalled Queue reports (printers-0): no job has finished for 10 min'))).toBe(
      '#/queues/reports/printers-0',
    )
    expect(await page.getByRole('link', { name: 'and 1 more in queues' }).getAttribute('href')).toBe('#/queues')
    expect(await linkOf(problem(page, 'paused Group archive: 3 unread records'))).toBe('#/groups/archive')
    expect(await linkOf(problem(page, 'Queue orders (mailers): 1 in the last hour'))).toBe('#/queues/orders/mailers?tab=dead')
    expect(await linkOf(problem(page, 'Group billing (orders): 3 in the last hour'))).toBe('#/topics/orders.billing.dead')
    // The coordinator's health also contains this warning. The locator would fail if it were shown twice.
    expect(await linkOf(problem(page, 'QUEUE_JOBS_EXPIRED'))).toBe('#/queues/logs/indexers')
    expect(await faultsOf(page)).toEqual([])
    await page.goto(cluster.url('/#/queues'))
    await page.getByRole('row', { name: /^reports printers-5 stalled 1 0 0 / }).waitFor()
    await page.getByRole('row', { name: /Completed Failed Expired$/ }).waitFor()
    await page.getByRole('row', { name: /^orders mailers backlog 1 0 0 .* 1 1 0$/ }).waitFor()
    await page.getByRole('row', { name: /^logs indexers warning 0 0 0 .* 1 0 2$/ }).waitFor()
    if (!cluster.isSecured) return

    // The browser pages of these restricted users fail the test if any of their requests is denied.
    const printer = await cluster.createUser('printer', [
      { operation: 'describe', topic: 'reports' },
      { operation: 'describe', group: 'printers-0' },
    ])
    const limited = await open(context, cluster, '', { token: printer.token })
    await limited.getByText('Something needs your attention').waitFor()
    await limited.getByText('Not checked, because you lack the describe permission: node warnings, other topics').waitFor()
    expect(await problem(limited, '').allTextContents()).toEqual([expect.stringContaining('printers-0')])
    const guest = await cluster.createUser('guest')
    await (await open(context, cluster, '', { token: guest.token }))
      .getByText('No problems found in the resources you can access')
      .waitFor()
    const denied = await cluster.fetch('/tidemark.v1.Log/DescribeLogs', json({ diskUsageOnly: true }, printer.headers))
    expect(denied.status).toBe(403)
  })

  // The next test runs only on a single node. On three nodes, it would need three times as many groups to reach the limit.
  if (topology !== OPEN_NODE) return

  it('shows the machine of each node only if a machine has several', async (context) => {
    const page = await open(context, deployment(), '#/cluster')
    await page.getByRole('row', { name: /^Node Address State Rack/ }).waitFor()
    const cluster = await (await deployment().fetch('/tidemark.v1.Cluster/DescribeCluster', json({}))).json()
    cluster.nodes.push({ ...cluster.nodes[0], nodeId: 1001, firstNodeId: 1, alive: false })
    await page.route('**/DescribeCluster', (route) => route.fulfill({ json: cluster }))
    await page.reload()
    await page.getByRole('row', { name: /^1001 1 127/ }).waitFor()
    await page.getByRole('row', { name: /^1 1 127/ }).waitFor()
  })

  it('reports when there are more consumer groups than it checks', async (context) => {
    const cluster = deployment()
    await cluster.createTopic('empty', { partitions: 1 })
    for (let batch = 0; batch < 11; batch++)
      await Promise.all(Array.from({ length: 91 }, (_, at) => fromStart(cluster, `group-${batch}-${at}`, 'empty')))
    const page = await open(context, cluster)
    await gapsOn(page)
      .getByText(/Only 1,000 of the 1,00\d consumer groups on node \d are included/)
      .waitFor()
    expect(await page.getByText('Everything is fine').count()).toBe(0)
    // The partitions of `__consumer_offsets` are not counted.
    await page.getByText(/1 topic, 1 partition$/).waitFor()
  })
})
