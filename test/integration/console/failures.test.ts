/** The console while nodes stop and start, permissions are revoked, and writes fail. */
import type { Page } from 'playwright-core'
import { describe, expect, it } from 'vitest'
import { OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { deployConsole, gapsOn, open, OUTAGE, valuesOn } from './console-support.ts'
import { faultsOf } from './visit.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  it('resumes the live view after a failover and a restart without losing or repeating a record', async (context) => {
    const cluster = await deployConsole(topology, { failover: true })
    await cluster.createTopic('orders', { partitions: 1 })
    const producer = cluster.tm.producer()
    const written: string[] = []
    const write = async (count: number): Promise<void> => {
      const values = Array.from({ length: count }, (_, at) => `${written.length + at}`)
      written.push(...values)
      await producer.send(
        'orders',
        values.map((value) => ({ value })),
      )
    }
    await write(1)
    const page = await open(context, cluster, '#/topics/orders', { expected: OUTAGE })
    const expectAll = () => expect.poll(() => valuesOn(page)).toEqual(written.toReversed())
    await expectAll()

    const leader = await cluster.leaderOf('orders')
    if (leader !== cluster.entry) {
      await Promise.all([write(10), leader.stop()])
      await write(10)
      await expectAll()
      await cluster.start(leader)
    }

    await cluster.entry.stop()
    await page.getByRole('alert').getByText('Retrying').waitFor()
    // More than one page of records is waiting when the browser reconnects.
    await page.context().setOffline(true)
    await cluster.start(cluster.entry)
    await write(450)
    await page.context().setOffline(false)
    await expectAll()
    await expect.poll(() => page.getByRole('alert').count()).toBe(0)
    expect(await page.getByText('skipped').count()).toBe(0)
  })
})

it('reports missing data while a node is down, and completes the pages when it restarts', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER, { failover: true })
  const { tm, entry } = cluster
  await tm.admin.createTopic('orders', { partitions: 3, replicas: 1 })
  const producer = tm.producer()
  for (const partition of [0, 1, 2]) await producer.send('orders', { value: `in ${partition}`, partition })
  await tm.admin.groups.resetOffsets('billing', 'earliest', { topics: [{ topic: 'orders' }] })
  const { partitions } = await tm.admin.describeTopic('orders')
  const lost = partitions.findIndex(({ leader }) => leader !== entry.nodeId)
  const node = await cluster.leaderOf('orders', lost)
  await node.stop()

  const openAt = (hash: string): Promise<Page> => open(context, cluster, hash, { expected: OUTAGE })
  const [overview, messages, groups, settings] = [
    await openAt(''),
    await openAt('#/topics/orders'),
    await openAt('#/groups'),
    await openAt(`#/cluster?tab=settings&node=${node.nodeId}`),
  ]
  const all = ['in 0', 'in 1', 'in 2']
  const values = async (): Promise<string[]> => (await valuesOn(messages)).toSorted()
  await expect.poll(values).toEqual(all.toSpliced(lost, 1))
  await gapsOn(messages).getByText(`Node ${node.nodeId} is down.`).waitFor()
  await messages.getByText(`The messages of partition ${lost} are missing`).waitFor()
  expect(await faultsOf(messages)).toEqual([])
  await groups.getByRole('row', { name: /^billing .* 2 / }).waitFor()
  await gapsOn(groups).getByText('The lag does not include partitions whose leader is unavailable.').waitFor()
  await settings.getByRole('alert').waitFor()
  await overview.getByText('Something is wrong').waitFor()
  await overview
    .getByRole('listitem')
    .filter({ hasText: `down Node ${node.nodeId}:` })
    .waitFor()

  await cluster.start(node)
  await expect.poll(values).toEqual(all)
  await groups.getByRole('row', { name: /^billing .* 3 / }).waitFor()
  await settings.getByText('data_dir').first().waitFor()
  for (const page of [messages, groups, settings]) await expect.poll(() => page.locator('.notice').count()).toBe(0)
  await producer.send('orders', { value: 'new', partition: lost })
  await expect.poll(values).toEqual([...all, 'new'])
})

it('stops the live view when a permission is revoked, and shows the login form when the token is revoked', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  const { rules, users } = cluster.admin.admin
  await cluster.createTopic('orders', { partitions: 1 })
  const permission = { operation: 'read', topic: 'orders' } as const
  const { token } = await cluster.createUser('reader', [permission])
  const page = await open(context, cluster, '#/topics/orders', { token, expected: /401|403/ })
  await page.getByText('No messages yet.').waitFor()
  const producer = cluster.tm.producer()
  await producer.send('orders', { value: 'before' })
  await expect.poll(() => valuesOn(page)).toEqual(['before'])

  await rules.remove([{ user: 'reader' }])
  await page.getByRole('alert').getByText('TOPIC_AUTHORIZATION_FAILED').first().waitFor()
  await producer.send('orders', { value: 'after' })
  expect(await valuesOn(page)).not.toContain('after')
  await expect.poll(() => valuesOn(page)).toEqual([])

  await rules.add([{ ...permission, user: 'reader' }])
  await expect.poll(() => valuesOn(page)).toEqual(['after', 'before'])
  await users.deleteToken('reader', 'test')
  await page.getByRole('button', { name: 'Log in' }).waitFor()
  expect(await valuesOn(page)).toEqual([])
})

it('reports the outcome of a failed write as unknown unless the node has rejected it', async (context) => {
  const cluster = await deployConsole(OPEN_NODE)
  await cluster.createTopic('orders', { partitions: 1, configs: { 'max.message.bytes': '2KiB' } })
  const page = await open(context, cluster, '#/topics/orders', { expected: /net::ERR_|status of (413|50\d)/ })
  const dialog = page.getByRole('dialog')
  const errorOf = async (value: string, code: string | RegExp): Promise<string> => {
    await dialog.getByLabel('Value').fill(value)
    await dialog.getByRole('button', { name: 'Write' }).click()
    return dialog.getByRole('alert').filter({ hasText: code }).innerText()
  }
  await page.getByRole('button', { name: 'Write message' }).click()
  expect(await errorOf('x'.repeat(4000), 'RECORD_TOO_LARGE')).not.toContain('unknown')

  const isWrite = ({ pathname, search }: URL): boolean => pathname === '/topics/orders/records' && search === '?encode=false'
  await page.route(isWrite, (route) => route.fetch().then(() => route.abort()), { times: 1 })
  expect(await errorOf('response lost', 'UNAVAILABLE')).toContain('The outcome is unknown')
  await expect.poll(() => valuesOn(page)).toEqual(['response lost'])

  cluster.entry.files.inject({ operation: 'datasync', code: 'EIO', pathEnd: '.log' })
  const response = page.waitForResponse((one) => isWrite(new URL(one.url())))
  const shown = await errorOf('sync failed', /STORAGE|LEADER/)
  expect(await (await response).json()).toMatchObject({ outcome: 'indeterminate' })
  expect(shown).toContain('The outcome is unknown')
})
