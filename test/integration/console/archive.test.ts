/** The archive in the overview and on the page of a topic. */
import { expect, it } from 'vitest'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { openConsole } from '../../../cli/console-files.ts'
import { Bucket, produce, TIERED, untilTiered } from '../archive/archive-support.ts'
import { OPEN_NODE } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'
import { faultsOf } from './visit.ts'

it('shows the lag and the error of a failing archive, and the archived offsets of each partition', async (context) => {
  const bucket = new Bucket()
  const options = bucket.options()
  const cluster = await OPEN_NODE.deploy({ ...options, start: { ...options.start, openConsole } })
  await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
  await produce(cluster.tm, 'orders', ['0', '1', '2'])
  await untilTiered(cluster, 'orders')
  bucket.stop()
  await produce(cluster.tm, 'orders', ['3'])
  await expect
    .poll(() => cluster.tm.admin.archive.status(), { interval: 20 })
    .toMatchObject({ topics: [{ partitions: [{ behind: true }] }] })

  const page = await open(context, cluster)
  const problem = page.getByRole('region', { name: 'Health' }).getByRole('listitem').filter({ hasText: 'Topic orders' })
  expect(await problem.textContent()).toMatch(/failing.*waiting for .*the test has stopped the store/)
  await page.getByText('Archive lag').waitFor()
  await problem.getByRole('link').click()
  await page.getByRole('status').filter({ hasText: 'The archive is failing.' }).waitFor()
  expect(await page.getByRole('row').filter({ hasText: 'failing' }).textContent()).toContain('0 – 20 – 2')
  expect(await faultsOf(page)).toEqual([])
})

it('lists messages across the offsets that a restore has skipped', async (context) => {
  const options = new Bucket().options()
  const lost = await OPEN_NODE.deploy(options)
  await lost.createTopic('orders', { partitions: 1 })
  await produce(lost.tm, 'orders', ['a', 'b'])
  await lost.tm.admin.archive.createPoint()
  const cluster = await OPEN_NODE.deploy({ ...options, start: { ...options.start, openConsole } })
  await cluster.tm.admin.archive.restoreCluster()
  await produce(cluster.tm, 'orders', ['c'])

  const page = await open(context, cluster, '#/topics/orders')
  const values = (): Promise<string[]> => page.locator('.messages .value').allTextContents()
  await expect.poll(values).toEqual(['c', 'b', 'a'])
  await page.getByLabel('Order').selectOption('earliest')
  await expect.poll(values).toEqual(['a', 'b', 'c'])
  expect(await faultsOf(page)).toEqual([])
})

it('has no Archive tab if another feature has raised the feature level', async (context) => {
  const cluster = await deployConsole(OPEN_NODE)
  await cluster.createTopic('orders', { partitions: 1, configs: { 'backlog.max.records': '10' } })
  expect(await (await cluster.fetch('/console/session')).json()).toMatchObject({ hasArchive: false })
  const page = await open(context, cluster, '#/topics/orders')
  await page.getByText('No messages yet.').waitFor()
  expect(await page.getByRole('link', { name: 'Archive' }).count()).toBe(0)
})

it('keeps the Archive tab of an archived topic after archive.url is removed', async (context) => {
  const options = new Bucket().options()
  const cluster = await OPEN_NODE.deploy({ ...options, start: { ...options.start, openConsole } })
  await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
  await produce(cluster.tm, 'orders', ['0', '1', '2'])
  await untilTiered(cluster, 'orders')
  await cluster.restart(() => {
    cluster.entry.settings = { ...cluster.entry.settings, archive: loadNodeConfig({}).config.archive }
  })
  const page = await open(context, cluster, '#/topics/orders?tab=partitions')
  await page.getByRole('link', { name: 'Archive' }).click()
  await page.getByText('New records of this topic are not archived.').waitFor()
})
