/** Changes made from the console. Each one shows its effect before it is confirmed. */
import { describe, expect, it } from 'vitest'
import { Receiver } from '../webhooks/push-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { open, shareConsole } from './console-support.ts'

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology, { settings: { pushAllow: ['127.0.0.1'] } })

  it('warns before partitions are added to a table that a route copies', async (context) => {
    const cluster = deployment()
    for (const name of ['table', 'copy']) await cluster.createTopic(name, { configs: { 'cleanup.policy': 'compact' } })
    await cluster.tm.admin.routes.create('copier', { from: 'table', to: 'copy' })
    const page = await open(context, cluster, '#/topics/table')
    await page.getByRole('button', { name: 'Add partitions' }).click()
    await page.getByRole('dialog').getByText("a key's old value can overwrite").waitFor()
    await cluster.tm.admin.routes.delete('copier')
  })

  it('creates a topic, changes its settings, adds partitions, and deletes it when its name is typed', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    const page = await open(context, cluster, '#/topics', { expected: /status of 400/ })
    const dialog = page.getByRole('dialog')

    await page.getByRole('button', { name: 'New topic' }).click()
    await dialog.getByLabel('Name').fill('orders')
    await dialog.getByLabel('Partitions').fill('3')
    await dialog.getByRole('button', { name: 'Create' }).click()
    await page.getByRole('heading', { name: 'orders' }).waitFor()
    expect((await tm.admin.describeTopic('orders')).partitions).toHaveLength(3)

    await page.getByRole('link', { name: 'Settings' }).click()
    await page
      .getByRole('row', { name: /^retention\.ms/ })
      .getByRole('button')
      .click()
    await dialog.getByRole('textbox').fill('nonsense')
    await dialog.getByRole('alert').getByText('retention.ms').waitFor()
    await dialog.getByRole('textbox').fill('2d')
    await dialog.getByRole('button', { name: 'Change' }).click()
    await page.getByRole('row', { name: /^retention\.ms .* 2d 7d/ }).waitFor()

    await page.getByRole('button', { name: 'Add partitions' }).click()
    await dialog.getByLabel('Total partitions (currently 3)').fill('5')
    await dialog.getByRole('button', { name: 'Increase to 5' }).click()
    await dialog.waitFor({ state: 'detached' })
    expect((await tm.admin.describeTopic('orders')).partitions).toHaveLength(5)

    await page.getByRole('button', { name: 'Delete' }).click()
    await dialog.getByText('0 records in 5 partitions').waitFor()
    const remove = dialog.getByRole('button', { name: 'Delete' })
    await dialog.getByRole('textbox').fill('order')
    expect(await remove.isDisabled()).toBe(true)
    await dialog.getByRole('textbox').fill('orders')
    await remove.click()
    await page.getByText('No topics yet.').waitFor()
    expect((await tm.admin.listTopics()).map(({ name }) => name)).not.toContain('orders')
  })

  it('previews, applies and undoes a group reset with the keyboard alone', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('orders', { partitions: 1 })
    const producer = tm.producer()
    for (let number = 0; number < 10; number++) await producer.send('orders', { value: `${number}` })
    const at = { offsets: [{ topic: 'orders', partition: 0, offset: 4n }] }
    await tm.admin.groups.resetOffsets('billing', at)
    const committed = async (): Promise<unknown> => (await tm.admin.groups.describe('billing')).partitions[0]?.committed

    const page = await open(context, cluster)
    const { keyboard } = page
    await page.getByText('Everything is fine').waitFor()
    await keyboard.press('g')
    await keyboard.press('g')
    // The overview also links to the group, but has no search box.
    await page.getByRole('searchbox').waitFor()
    await page.getByRole('link', { name: 'billing' }).waitFor()
    await keyboard.press('/')
    await keyboard.type('bil')
    await page.waitForURL(/q=bil/)
    await page.getByRole('link', { name: 'billing' }).focus()
    await keyboard.press('Enter')
    await page.getByRole('button', { name: 'Reset' }).focus()
    await keyboard.press('Enter')
    await page.getByRole('cell', { name: '4 replayed' }).waitFor()
    expect(await committed()).toBe(4n)
    // Selecting a reset target with the arrow keys updates the preview immediately.
    await page.getByLabel('Reset to').focus()
    await keyboard.press('ArrowDown')
    await page.getByRole('cell', { name: '6 skipped' }).waitFor()
    await page.getByRole('button', { name: 'Reset 1 partition' }).focus()
    await keyboard.press('Enter')
    await page.getByText('1 partition reset.').waitFor()
    expect(await committed()).toBe(10n)
    await page.getByRole('button', { name: 'Undo' }).focus()
    await keyboard.press('Enter')
    await page.getByText('1 partition reset.').waitFor({ state: 'detached' })
    expect(await committed()).toBe(4n)

    const dialog = page.getByRole('dialog')
    for (const action of ['Pause', 'Resume', 'Delete']) {
      await page.getByRole('button', { name: `${action} …` }).click()
      if (action === 'Delete') await dialog.getByRole('textbox').fill('billing')
      await dialog.getByRole('button', { name: action }).click()
      await dialog.waitFor({ state: 'detached' })
    }
    expect(await tm.admin.groups.list()).toEqual([])
  })

  it('redrives dead letters by reason, and drops the rest', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('emails', { partitions: 1 })
    const [bytes, header] = [Buffer.from([0xff, 0, 1]), Buffer.from([0xfe])]
    await tm.producer().send('emails', { key: bytes, value: bytes, headers: { trace: header } })
    await tm.producer().send('emails', { key: 'c2', value: 'no address' })
    const queue = tm.queue('emails', { group: 'mailers' })
    for await (const job of queue.receive({ max: 2 })) {
      await job.reject(job.offset === 0n ? 'the mailer is down' : 'no address')
      if (job.offset === 1n) break
    }
    const dead = async (): Promise<number> => (await tm.admin.queues.deadLetters.list({ topic: 'emails', group: 'mailers' })).count
    await expect.poll(dead).toBe(2)

    const page = await open(context, cluster, '#/queues/emails/mailers?tab=dead')
    const dialog = page.getByRole('dialog')
    const ofReason = (reason: string) => page.getByLabel('Reasons').getByRole('listitem').filter({ hasText: reason })
    await ofReason('the mailer is down').getByRole('button', { name: 'Redrive' }).click()
    await dialog.getByText('1 record with the reason “the mailer is down” will be written to emails again').waitFor()
    await dialog.getByRole('button', { name: 'Redrive' }).click()
    await dialog.waitFor({ state: 'detached' })
    for await (const { offset, value, rawKey, headers } of queue.receive({ max: 1 })) {
      expect([offset, value, rawKey, headers.get('trace')]).toEqual([2n, bytes, bytes, header])
      break
    }
    await ofReason('no address').getByRole('button', { name: 'Drop' }).click()
    await dialog.getByRole('textbox').fill('emails')
    await dialog.getByRole('button', { name: 'Drop' }).click()
    await page.getByText('No dead letters.').waitFor()
    expect(await dead()).toBe(0)

    await tm.producer().send('emails', { value: 'welcome' })
    await page.getByRole('link', { name: 'Next jobs' }).click()
    await page.getByRole('row', { name: /ready .*welcome/ }).waitFor()
    await page.getByRole('button', { name: 'Purge' }).click()
    await dialog.getByRole('textbox').fill('emails')
    await dialog.getByRole('button', { name: 'Purge' }).click()
    await dialog.waitFor({ state: 'detached' })
    expect(await tm.admin.queues.describe({ topic: 'emails', group: 'mailers' })).toMatchObject([{ ready: 0 }])
  })

  it('runs a schedule now, pauses it and deletes it', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('days', { partitions: 1 })
    await tm.admin.schedules.create('nightly', { to: 'days', cron: '@yearly', value: 'close the day' })
    const page = await open(context, cluster, '#/queues?tab=schedules')
    const change = async (word: string): Promise<void> => {
      await page.getByRole('button', { name: word }).click()
      const dialog = page.getByRole('dialog')
      if (word === 'Delete') await dialog.getByRole('textbox').fill('nightly')
      await dialog.getByRole('button', { name: word }).click()
      await dialog.waitFor({ state: 'detached' })
    }
    await change('Run now')
    for await (const { value } of tm.consumer('days', { start: 'earliest' })) {
      expect(String(value)).toBe('close the day')
      break
    }
    await change('Pause')
    await page.getByText('paused').waitFor()
    await change('Resume')
    await change('Delete')
    await page.getByText('No schedules yet.').waitFor()
    expect(await tm.admin.schedules.list()).toEqual([])
  })

  it('creates a schedule and previews its next run times', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('days', { partitions: 1 })
    const page = await open(context, cluster, '#/queues?tab=schedules', { expected: /400|404/ })
    const dialog = page.getByRole('dialog')
    await page.getByRole('button', { name: 'New schedule' }).click()
    await dialog.getByLabel('Name').fill('nightly')
    await dialog.getByLabel('Topic').fill('day')
    await dialog.getByRole('alert').getByText('no topic named "day"').waitFor()
    await dialog.getByLabel('Topic').fill('days')
    await dialog.getByLabel('Cron').fill('30 2 1 1')
    await dialog.getByRole('alert').getByText('invalid cron expression').waitFor()
    await dialog.getByLabel('Cron').fill('30 2 1 1 *')
    await dialog.getByLabel('Time zone').fill('Europe/Berlin')
    // The browser's time zone is UTC, one hour behind Berlin.
    const year = new Date().getUTCFullYear() + 1
    await dialog.getByText(`${year + 1}-01-01 01:30:00`).waitFor()
    expect(await tm.admin.schedules.list()).toEqual([])
    await dialog.getByLabel('Key').fill('close')
    await dialog.getByLabel('Value').fill('“the day”')
    await dialog.getByRole('button', { name: 'Create' }).click()
    await page.getByRole('row', { name: /^nightly days 30 2 1 1 \* Europe\/Berlin/ }).waitFor()
    const [made] = await tm.admin.schedules.list()
    await tm.admin.schedules.delete('nightly')
    expect([made?.topic, String(made?.rawKey), String(made?.raw)]).toEqual(['days', 'close', '“the day”'])
  })

  it('creates a route, shows why it is blocked, then edits, pauses and deletes it', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('events', { partitions: 1 })
    await cluster.createTopic('latest', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
    await tm.producer().send('events', { value: 'no key' })
    const page = await open(context, cluster, '#/routes', { expected: /400/ })
    const dialog = page.getByRole('dialog')
    const click = async (button: string, action: string, fill?: () => Promise<void>): Promise<void> => {
      await page.getByRole('button', { name: button }).click()
      await fill?.()
      await dialog.getByRole('button', { name: action }).click()
    }
    await click('New route', 'Create', async () => {
      await dialog.getByLabel('Name').fill('<b>state</b>')
      for (const label of ['Source topic', 'Target topic']) await dialog.getByLabel(label).fill('events')
      await dialog.getByLabel('existing records').check()
    })
    await dialog.getByRole('alert').getByText('would close a loop').waitFor()
    await dialog.getByLabel('Target topic').fill('latest')
    await dialog.getByRole('button', { name: 'Create' }).click()
    await page.getByRole('row', { name: /every record needs a key/ }).waitFor()

    await click('Edit', 'Save', () => dialog.getByLabel('Filter').fill('key=*'))
    await page.getByText('running', { exact: true }).waitFor()
    await click('Pause', 'Pause')
    await page.getByText('paused', { exact: true }).waitFor()
    expect(await tm.admin.routes.list()).toMatchObject([{ name: '<b>state</b>', filter: ['key=*'], state: 'paused' }])
    await click('Delete', 'Delete', () => dialog.getByRole('textbox').fill('<b>state</b>'))
    await page.getByText('No routes yet.').waitFor()
  })

  it('creates a webhook and shows its secret once, then edits, pauses and deletes it', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect()
    await cluster.createTopic('orders', { partitions: 1 })
    const [first, second] = [await Receiver.start(), await Receiver.start()]
    const page = await open(context, cluster, '#/webhooks', { expected: /400/ })
    const dialog = page.getByRole('dialog')
    await page.getByRole('button', { name: 'New webhook' }).click()
    await dialog.getByLabel('Name').fill('invoices')
    await dialog.getByLabel('Topic').fill('orders')
    await dialog.getByLabel('URL').fill('http://192.0.2.1/')
    await dialog.getByRole('button', { name: 'Create' }).click()
    await dialog.getByRole('alert').getByText('push.allow').waitFor()
    await dialog.getByLabel('URL').fill(first.url)
    await dialog.getByLabel('Filter').fill('key=c*')
    await dialog.getByRole('button', { name: 'Create' }).click()
    expect(await page.getByLabel('Signing secret', { exact: true }).inputValue()).toMatch(/^whsec_/)
    const producer = tm.producer()
    for (const key of ['a1', 'c1']) await producer.send('orders', { key, value: key })
    await first.count(1)
    expect(first.bodies).toEqual(['c1'])

    await page.getByRole('link', { name: 'invoices' }).click()
    await page.getByRole('row', { name: /200$/ }).waitFor()
    await page.getByRole('button', { name: 'Edit' }).click()
    await dialog.getByLabel('URL').fill(second.url)
    await dialog.getByRole('button', { name: 'Save' }).click()
    await page.getByText(second.url).waitFor()
    await page.getByRole('button', { name: 'Test' }).click()
    await page.getByRole('button', { name: 'Status 200' }).waitFor()
    await page.getByRole('button', { name: 'New secret' }).click()
    await dialog.getByRole('button', { name: 'Generate' }).click()
    expect(await page.getByLabel('Signing secret', { exact: true }).inputValue()).toMatch(/^whsec_/)
    await page.getByRole('button', { name: 'Pause' }).click()
    await dialog.getByRole('button', { name: 'Pause' }).click()
    await page.getByText('paused').waitFor()
    await producer.send('orders', { key: 'c2', value: 'c2' })
    await page.getByRole('button', { name: 'Resume' }).click()
    expect(second.bodies).toEqual([expect.stringContaining('tidemark.test')])
    await dialog.getByRole('button', { name: 'Send' }).click()
    await second.count(2)
    expect(second.bodies[1]).toBe('c2')

    await page.getByRole('button', { name: 'Delete' }).click()
    await dialog.getByRole('textbox').fill('invoices')
    await dialog.getByRole('button', { name: 'Delete' }).click()
    await page.getByText('No webhooks yet.').waitFor()
    expect(await tm.admin.push.list()).toEqual([])
  })
})
