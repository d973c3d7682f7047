/** Opens every page and dialog of the console and checks its accessibility and layout. */
import type { Page } from 'playwright-core'
import { describe, expect, it } from 'vitest'
import { Receiver } from '../webhooks/push-support.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'
import { faultsOf } from './visit.ts'

/** The buttons that open a dialog, and their pages. */
const DIALOGS: readonly (readonly [hash: string, button: string])[] = [
  ['#/queues?tab=schedules', 'New schedule'],
  ['#/exchanges?tab=binding', 'New binding'],
  ['#/exchanges', 'Delete exchange'],
  ['#/routes', 'New route'],
  ['#/webhooks', 'New webhook'],
  ['#/webhooks/invoices', 'Send now'],
  ['#/webhooks/invoices', 'Pause'],
  ['#/access', 'New user'],
  ['#/access/clerk', 'New password'],
  ['#/access/clerk', 'New token'],
  ['#/access/clerk', 'New ACL'],
  ['#/access/clerk', 'Remove ACL'],
]

/** Every page, and a text that appears once it has loaded. */
const PAGES: readonly (readonly [hash: string, text: string])[] = [
  ['', 'Webhook invoices'],
  ['#/topics', 'orders'],
  ['#/topics/orders', 'first message'],
  ['#/topics/orders?tab=partitions', 'in sync'],
  ['#/topics/orders?tab=settings', 'retention.ms'],
  ['#/topics/orders?tab=readers', 'billing'],
  ['#/topics/orders?tab=readers', 'mailers'],
  ['#/groups', 'billing'],
  ['#/groups/billing', 'This group has no members.'],
  ['#/queues', 'mailers'],
  ['#/queues/orders/mailers', 'ready'],
  ['#/queues/orders/mailers?tab=dead', 'too late'],
  ['#/queues/orders/mailers?tab=partitions', 'Start offset'],
  ['#/queues?tab=schedules', 'nightly'],
  ['#/exchanges', 'fanout'],
  ['#/exchanges?tab=queue', 'transient'],
  ['#/exchanges?tab=binding', 'queue replies'],
  ['#/routes', 'archive'],
  ['#/routes/archive', 'Source partitions'],
  ['#/webhooks', 'invoices'],
  ['#/webhooks/invoices', 'HTTP 422: no total'],
  ['#/cluster', 'leader'],
  ['#/cluster?tab=moves', 'No reassignments in progress.'],
  ['#/cluster?tab=settings', 'data_dir'],
  ['#/access', 'clerk'],
  ['#/access/clerk', 'nightly'],
  ['#/access?tab=rules', 'allow'],
]

function overflowingTables(page: Page): Promise<string[]> {
  return page
    .locator('.table')
    .evaluateAll((tables) => tables.filter((table) => table.scrollWidth > table.clientWidth).map((table) => String(table.ariaLabel)))
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  it('opens every page without accessibility violations, in light and dark mode, on wide and narrow screens', {
    timeout: 180_000,
  }, async (context) => {
    const cluster = await deployConsole(topology, { settings: { pushAllow: ['127.0.0.1'] } })
    const { tm } = cluster
    await cluster.createTopic('orders', { partitions: 2 })
    await tm.producer().send('orders', { key: 'c1', value: 'first message', partition: 0 })
    await tm.producer().send('orders', { key: 'c2', value: 'second', partition: 1 })
    await tm.admin.groups.resetOffsets('billing', 'earliest', { topics: [{ topic: 'orders' }] })
    await tm.admin.schedules.create('nightly', { to: 'orders', cron: '@daily', value: 'close the day' })
    for await (const job of tm.queue('orders', { group: 'mailers' }).receive({ max: 1 })) {
      await job.reject('too late')
      break
    }
    await cluster.createTopic('archived', { partitions: 1 })
    await tm.admin.routes.create('archive', { from: 'orders', to: 'archived', filter: 'key=c1', start: 'earliest' })
    await tm.admin.amqp.declare({ kind: 'exchange', name: 'events', type: 'fanout' })
    await tm.admin.amqp.declare({ kind: 'queue', name: 'replies', durable: false })
    await tm.admin.amqp.declare({ kind: 'binding', source: 'events', destination: 'replies' })
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => void response.writeHead(422).end('no total')
    await tm.admin.push.create('invoices', { topic: 'orders', url: receiver.url, start: 'earliest' })
    await receiver.count(1)
    await tm.admin.users.setPassword('clerk', 'a password')
    await tm.admin.users.createToken('clerk', 'nightly')
    await tm.admin.rules.add([{ user: 'clerk', operation: 'read', topic: 'orders' }])
    if (cluster.isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'read', topic: '__audit' }])
    // Dark mode changes only the colours, so only the contrast is checked there.
    const looks = [
      { colorScheme: 'light', rules: undefined },
      { colorScheme: 'dark', width: 390, rules: ['color-contrast'] },
    ] as const
    const faults: string[] = []
    const pages = [...PAGES, ['#/access?tab=audit', cluster.isSecured ? 'create topic orders' : 'The audit log is disabled.'] as const]
    // Colours do not depend on the topology, so the secured cluster skips dark mode.
    for (const { rules, ...look } of cluster.isSecured ? looks.slice(0, 1) : looks) {
      const page = await open(context, cluster, '', look)
      for (const [hash, text] of pages) {
        await page.goto(cluster.url(`/${hash}`))
        await page.getByText(text).first().waitFor()
        await expect.poll(() => page.getByRole('alert').allTextContents(), { message: hash }).toEqual([])
        faults.push(...(await faultsOf(page, rules)).map((fault) => `${hash} ${look.colorScheme}: ${fault}`))
        if (!('width' in look)) faults.push(...(await overflowingTables(page)).map((table) => `${hash}: ${table} is too wide`))
      }
      for (const [hash, button] of DIALOGS) {
        await page.goto(cluster.url(`/${hash}`))
        await page.getByRole('button', { name: button }).click()
        await page.getByRole('dialog').waitFor()
        faults.push(...(await faultsOf(page, rules)).map((fault) => `${button} ${look.colorScheme}: ${fault}`))
        await page.keyboard.press('Escape')
      }
    }
    expect(faults).toEqual([])
  })
})

it('wraps the reason why a node is degraded', async (context) => {
  const page = await open(context, await deployConsole(OPEN_NODE), '')
  await page.route('**/DescribeCluster', async (route) => {
    const cluster = (await (await route.fetch()).json()) as { nodes: object[] }
    const degraded = 'unreachable: neither the active controller nor another node could reach it for 1000 ms'
    await route.fulfill({ json: { ...cluster, nodes: cluster.nodes.map((node) => ({ ...node, degraded })) } })
  })
  await page.reload()
  await page.getByRole('row', { name: /degraded .*iB/ }).waitFor()
  expect(await overflowingTables(page)).toEqual([])
  await page.unrouteAll({ behavior: 'wait' })
})
