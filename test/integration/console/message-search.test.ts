/** The message browser states what it has read: lists without gaps, complete searches, links to messages, and its inputs. */
import type { Page } from 'playwright-core'
import { expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'
import { open, shareConsole, valuesOn } from './console-support.ts'

const deployment = shareConsole(SECURED_CLUSTER)

function numbered(from: number, to: number): { value: string }[] {
  return Array.from({ length: to - from }, (_, at) => ({ value: `${from + at}` }))
}

function click(page: Page, name: string): Promise<void> {
  return page.getByRole('button', { name }).click()
}

it('continues below the oldest listed message after the live view has removed some', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  const producer = cluster.tm.producer()
  await producer.send('orders', numbered(0, 200))
  const page = await open(context, cluster, '#/topics/orders')
  await page.getByRole('button', { name: 'Load more' }).waitFor()
  await producer.send('orders', numbered(200, 800))
  await expect.poll(async () => (await valuesOn(page))[0]).toBe('799')
  await click(page, 'Load more')
  await expect.poll(() => valuesOn(page)).toHaveLength(550)
  expect(await valuesOn(page)).toEqual(Array.from({ length: 550 }, (_, at) => `${799 - at}`))
})

it('searches whole values in all partitions, and names the reason for an empty list', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('wide', { partitions: 52 })
  const others = Array.from({ length: 102 }, (_, at) => ({ value: 'hay', partition: at % 51 }))
  await cluster.tm.producer().send('wide', [...others, { key: 'long', value: `${'x'.repeat(70_000)}needle`, partition: 51 }])
  const page = await open(context, cluster, '#/topics/wide?q=needle')
  await expect.poll(() => page.locator('.messages .where').allTextContents()).toEqual(['51:0'])
  for (const [query, text] of [
    ['filter=key%3Dlong', '51:0'],
    ['live=off', 'The list omits the 2 partitions with the fewest records.'],
    ['partition=1&q=needle', 'No message in partition 1 contains “needle”.'],
    ['from=2999-01-01T00:00:00Z', 'No messages at or after 2999-01-01 00:00:00 UTC.'],
    ['partition=1&from=9', 'No messages in partition 1 at or after offset 9.'],
    ['partition=99', 'This topic has no partition “99”.'],
    ['from=noon', '“noon” is neither an offset nor a time.'],
  ] as const) {
    await page.goto(cluster.url(`/#/topics/wide?${query}`))
    await page.getByText(text).waitFor()
  }
})

it('stops and continues a search, runs it to its end, and links to the message', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  await cluster.tm.producer().send('orders', [{ value: 'needle' }, ...numbered(1, 25_000)])
  const page = await open(context, cluster, '#/topics/orders?live=off', { expected: /status of 400/ })
  await page.getByRole('button', { name: 'Load more' }).waitFor()
  const released = Promise.withResolvers<void>()
  await page.route(/\/records\?/, (route) => released.promise.then(() => route.continue()), { times: 1 })
  await page.getByRole('searchbox').fill('needle')
  await page.getByText('Searching … 0 of 25,000 scanned').waitFor()
  await click(page, 'Stop')
  await page.getByRole('button', { name: 'Continue search' }).waitFor()
  released.resolve()
  await click(page, 'Continue search (0 of 25,000 scanned)')
  await click(page, 'needle')
  expect(await page.getByTitle('Link to this message').getAttribute('href')).toBe('#/topics/orders?partition=0&from=0&message=0%3A0')
  await page.reload()
  const linked = page.getByRole('region', { name: 'Linked message' })
  expect(await linked.getByLabel('Value', { exact: true }).textContent()).toBe('needle')
  await page.goto(cluster.url('/#/topics/orders?message=0:99999'))
  await linked.getByText('This message does not exist.').waitFor()
})

it('keeps what is typed into the time and the search box, and takes the order from the URL', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  const page = await open(context, cluster, '#/topics/orders?from=2020-01-15T12:00:00Z')
  await page.getByLabel('Time (UTC)').focus()
  for (const key of ['Tab', 'Tab', 'Tab', 'Tab', '3', '7']) await page.keyboard.press(key)
  await expect.poll(() => page.url()).toContain('T12%3A37%3A00')
  await page.keyboard.press('Backspace')
  expect(page.url()).toContain('T12%3A37%3A00')

  for (const box of [page.getByRole('searchbox'), page.getByLabel('Filter condition 1')]) {
    await box.pressSequentially('key=az')
    await box.press('ArrowLeft')
    await page.keyboard.type('bcdefghijklm')
    expect(await box.inputValue()).toBe('key=abcdefghijklmz')
  }
  await page.keyboard.press('Enter')
  await page.goto(cluster.url('/#/topics/orders?from=earliest'))
  await expect.poll(() => page.getByLabel('Order').inputValue()).toBe('earliest')
})

it('reports where it has written, shows and copies whole headers, and writes a tombstone', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  const page = await open(context, cluster, '#/topics/orders')
  await page.context().grantPermissions(['clipboard-read', 'clipboard-write'])
  const dialog = page.getByRole('dialog')
  const trace = 't'.repeat(600)
  await click(page, 'Write message')
  await dialog.getByLabel('Value').fill('paid')
  await dialog.getByLabel('Headers').fill(`trace=${trace}`)
  await dialog.getByRole('button', { name: 'Write' }).click()
  await page.getByRole('link', { name: 'partition 0 at offset 0' }).click()
  await page.getByText(trace).waitFor()
  await click(page, 'Copy as command')
  await page.getByRole('button', { name: 'Copied' }).waitFor()
  expect(await page.evaluate('navigator.clipboard.readText()')).toBe(
    `printf '%s' 'paid' | tidemark produce 'orders' --header 'trace=${trace}'`,
  )

  await click(page, 'Write message')
  await dialog.getByLabel('Tombstone').check()
  await dialog.getByLabel('Key').fill('c1')
  await dialog.getByRole('button', { name: 'Write' }).click()
  await page.getByRole('link', { name: 'partition 0 at offset 1' }).click()
  await page.getByText('This message is a tombstone').waitFor()
  const response = await cluster.fetch('/topics/orders/records?partition=0&from=1')
  expect(await response.json()).toMatchObject({ records: [{ key: 'c1', value: null }] })
})

it('clears a search when the permission to read ends', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  await cluster.tm.producer().send('orders', { value: 'secret' })
  const { token } = await cluster.createUser('searcher', [
    { operation: 'read', topic: 'orders' },
    { operation: 'describe', topic: 'orders' },
  ])
  const page = await open(context, cluster, '#/topics/orders?q=secret', { token, expected: /status of 403/ })
  await expect.poll(() => valuesOn(page)).toEqual(['secret'])
  await cluster.admin.admin.rules.remove([{ user: 'searcher', operation: 'read' }])
  await page.getByRole('alert').getByText('TOPIC_AUTHORIZATION_FAILED').waitFor()
  expect(await valuesOn(page)).toEqual([])
})

it('returns to the same page of a table on Back', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('later', { partitions: 1 })
  await cluster.tm.producer().send(
    'later',
    numbered(0, 51).map((record) => ({ ...record, delay: '1h' })),
  )
  const page = await open(context, cluster, '#/topics/later?tab=delayed')
  await click(page, 'Next')
  await page.getByText('Page 2').waitFor()
  await page.getByRole('link', { name: 'Partitions' }).click()
  await page.getByRole('region', { name: 'Partitions' }).waitFor()
  await page.goBack()
  await page.getByText('Page 2').waitFor()
})
