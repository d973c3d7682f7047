/** Creating and editing webhooks and routes while others change them, and the backlog of a webhook. */
import type { Page } from 'playwright-core'
import { afterEach, describe, expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { open, shareConsole } from './console-support.ts'

async function fillIn(page: Page, button: string, fields: Record<string, string>): Promise<void> {
  await page.getByRole('button', { name: button }).click()
  for (const [label, text] of Object.entries(fields)) await page.getByRole('dialog').getByLabel(label).fill(text)
}

async function submit(page: Page, action: string, error?: string): Promise<void> {
  const dialog = page.getByRole('dialog')
  await dialog.getByRole('button', { name: action }).click()
  await (error === undefined ? dialog.waitFor({ state: 'detached' }) : dialog.getByRole('alert').getByText(error).waitFor())
}

describe.each([SECURED_CLUSTER])('$name', () => {
  const deployment = shareConsole(SECURED_CLUSTER, { settings: ALLOW_RECEIVERS })
  afterEach(async () => {
    const { push } = deployment().tm.admin
    for (const { name } of await push.list()) await push.delete(name)
  })

  it('saves only the edited fields of a webhook, and asks for each header that a new origin discards', async (context) => {
    const cluster = deployment()
    const { push } = cluster.tm.admin
    const [first, second] = [await Receiver.start(), await Receiver.start()]
    await cluster.createTopic('edits', { partitions: 1 })
    await push.create('edited', { topic: 'edits', url: first.url, headers: { authorization: 'old' } })
    const page = await open(context, cluster, '#/webhooks/edited', { expected: /400/ })
    await fillIn(page, 'Edit', { Filter: 'key=a' })
    await push.update('edited', { url: `${first.url}/moved` })
    await submit(page, 'Save')
    expect(await push.describe('edited')).toMatchObject({ url: `${first.url}/moved`, filter: ['key=a'], headers: ['authorization'] })

    await fillIn(page, 'Edit', { URL: second.url })
    expect(await page.getByRole('button', { name: 'Save' }).isDisabled()).toBe(true)
    await page.getByLabel('Value of authorization').fill('new')
    const addHeader = () => push.update('edited', { headers: { 'x-team': 'a' }, filter: ['key=b'] })
    await page.route('**/UpdateSubscription', (route) => addHeader().then(() => route.continue()), { times: 1 })
    await submit(page, 'Save', 'discards the headers x-team')
    await page.getByLabel('Remove x-team').check()
    await submit(page, 'Save')
    expect(await push.describe('edited')).toMatchObject({ url: second.url, filter: ['key=b'], headers: ['authorization'] })
    await push.test('edited')
    expect(second.received[0]?.headers.authorization).toBe('new')
  })

  it.for([
    ['Skip them', 'skips', ['new']],
    ['Send them to this URL', 'sends', ['old', 'new']],
  ] as const)('asks about the records that a deleted webhook has left: %s', async ([choice, name, expected], context) => {
    const cluster = deployment()
    const { push } = cluster.tm.admin
    const receiver = await Receiver.start()
    await cluster.createTopic(name, { partitions: 1 })
    const page = await open(context, cluster, '#/webhooks', { expected: /400|409|412/ })
    await fillIn(page, 'New webhook', { Name: name, Topic: name, URL: receiver.url })
    await page.getByRole('button', { name: 'Create' }).click({ trial: true })
    await push.create(name, { topic: name, url: receiver.url })
    await submit(page, 'Create', 'already exists')
    await page.getByRole('button', { name: 'Create' }).click({ trial: true })
    await push.delete(name)
    await cluster.untilInSync()
    await cluster.tm.producer().send(name, { key: 'a', value: 'old' })
    await submit(page, 'Create', 'already has a queue')
    await page.getByText('1 unsent record.').waitFor()
    await page.getByLabel('All earlier records').selectOption({ label: choice })
    await submit(page, 'Create')
    await cluster.tm.producer().send(name, { key: 'a', value: 'new' })
    await receiver.until(() => receiver.bodies.includes('new'))
    expect(receiver.bodies).toEqual(expected)
  })

  it('shows the records that wait for a retry after the endpoint has recovered, and sends them', async (context) => {
    const cluster = deployment()
    const receiver = await Receiver.start()
    receiver.reply = (_, response) => void response.writeHead(receiver.received.length === 1 ? 500 : 200).end()
    await cluster.createTopic('retries', { partitions: 1 })
    await cluster.tm.admin.push.create('retried', { topic: 'retries', url: receiver.url, backoff: '1h' })
    for (const [at, key] of ['a', 'b'].entries()) {
      await cluster.tm.producer().send('retries', { key, value: key })
      await receiver.count(at + 1)
    }
    const page = await open(context, cluster, '#/webhooks')
    await page
      .getByRole('row', { name: /retrying 1 1 1$/ })
      .getByRole('link', { name: 'retried' })
      .click()
    await page.locator('.figure', { hasText: 'Waiting for a retry1' }).waitFor()
    await fillIn(page, 'Send now', {})
    await submit(page, 'Send')
    await page.getByText('active', { exact: true }).waitFor()
    await receiver.count(3)
    expect(receiver.bodies).toEqual(['a', 'b', 'a'])
  })

  it('refuses to create an existing route, and keeps a filter that the user has not edited', async (context) => {
    const cluster = deployment()
    const { routes } = cluster.tm.admin
    for (const topic of ['events', 'copies']) await cluster.createTopic(topic, { partitions: 1 })
    await cluster.tm.producer().send('events', { value: 'before' })
    const page = await open(context, cluster, '#/routes', { expected: /409/ })
    await fillIn(page, 'New route', { Name: 'copier', 'Source topic': 'events', 'Target topic': 'copies' })
    await routes.create('copier', { from: 'events', to: 'copies' })
    await submit(page, 'Create', 'already exists')
    await page.getByLabel('existing records').check()
    await submit(page, 'Create', 'has skipped the records')
    await submit(page, 'Cancel')

    await page.getByRole('link', { name: 'copier' }).click()
    await fillIn(page, 'Edit', {})
    await page.getByLabel('Use my permissions').check()
    await routes.update('copier', { filter: 'key=a' })
    await submit(page, 'Save')
    expect(await routes.describe('copier')).toMatchObject({ filter: ['key=a'] })

    const whole = { from: 'events', to: 'copies', start: 'earliest' } as const
    await routes.create('whole', whole)
    await routes.update('whole', { filter: 'key=a' })
    expect(await routes.create('whole', { ...whole, filter: 'key=a' })).toEqual({ created: false })
  })
})
