/** What the pages of mirrors, schedules and exchanges show when things are unknown, missing or not plain text. */
import type { Page } from 'playwright-core'
import { describe, expect, it } from 'vitest'
import { channelTo, readyIn, send } from '../amqp/channel-support.ts'
import { mirrorPair } from '../mirrors/support.ts'
import { OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { deployConsole, open, shareConsole } from './console-support.ts'
import { faultsOf } from './visit.ts'

function untilFigures(page: Page, ...expected: string[]): Promise<void> {
  return expect.poll(() => page.locator('.figure').allTextContents()).toEqual(expect.arrayContaining(expected))
}

it('shows the lag of a mirror as unknown while it is paused or its source is down, and none after a promotion', async (context) => {
  const [source, target] = await Promise.all([OPEN_NODE.deploy(), deployConsole(OPEN_NODE)])
  const { create, write, untilCopied, mirrors } = await mirrorPair(source, target, 'orders')
  await write('a')
  await create()
  await untilCopied()
  await mirrors.pause('orders')
  await write('b')
  const page = await open(context, target, '#/mirrors/orders')
  await untilFigures(page, 'Statepaused', 'Lagunknown', 'Time to catch upunknown')
  await page.getByRole('row', { name: /paused unknown/ }).waitFor()
  await page.getByRole('button', { name: 'Promote' }).click()
  await page.getByLabel('Force').check()
  await page.getByText('The lag is unknown, and').waitFor()

  await source.entry.stop()
  await mirrors.resume('orders')
  await untilFigures(page, 'Stateretrying', 'Lagunknown')
  await page.getByLabel('to confirm').fill('orders')
  await page.getByRole('dialog').getByRole('button', { name: 'Promote' }).click()
  await untilFigures(page, 'Statepromoted', 'Lag–', 'Time to catch up–')
})

describe.each([SECURED_CLUSTER])('$name', () => {
  const deployment = shareConsole(SECURED_CLUSTER)

  it('shows the record of a schedule, and no further run after its topic is deleted', async (context) => {
    const cluster = deployment()
    const { schedules } = cluster.admin.admin
    const lastRun = async (name: string) => (await schedules.list()).find((one) => one.name === name)?.last ?? 0
    for (const name of ['ticks', 'clock']) {
      await cluster.createTopic(name, { partitions: 1 })
      await schedules.create(name, { to: name, cron: '* * * * * *', key: 'k', value: '<b>é</b>', headers: { kind: 'tick' } })
    }
    const page = await open(context, cluster, '#/queues?tab=schedules&q=ticks')
    await page.getByRole('button', { name: 'Show' }).click()
    await expect.poll(() => page.getByRole('dialog').locator('pre').allTextContents()).toEqual(['k', 'tick', '<b>é</b>'])
    expect(await faultsOf(page)).toEqual([])
    await page.getByRole('button', { name: 'Close' }).click()

    await cluster.admin.admin.deleteTopic('ticks')
    await page.getByText('Schedule ticks is blocked: topic ticks does not exist.').waitFor()
    const [stopped, now] = [await lastRun('ticks'), await lastRun('clock')]
    await expect.poll(() => lastRun('clock')).toBeGreaterThan(now + 1000)
    expect(await lastRun('ticks')).toBe(stopped)
    for (const name of ['ticks', 'clock']) await schedules.delete(name)
  })

  it('names the key and the typed arguments of a binding, and keeps a queue that is no longer empty', async (context) => {
    const cluster = deployment()
    const channel = await channelTo(cluster)
    await channel.assertExchange('events', 'direct')
    await channel.assertQueue('audited')
    const typed = { at: { '!': 'timestamp', value: 7 }, price: { '!': 'decimal', value: { places: 2, digits: 150 } }, sizes: [1, 2] }
    await channel.bindQueue('audited', 'events', 'paid', { ...typed, tag: Buffer.from([255]) })
    const text = 'at=timestamp(7), price=decimal(1.5), sizes=[1, 2], tag=bytes(0xff)'
    const page = await open(context, cluster, '#/exchanges?tab=binding', { expected: /409/ })
    const dialog = page.getByRole('dialog')
    await page.getByRole('cell', { name: text, exact: true }).waitFor()
    await page.getByRole('button', { name: 'Delete binding' }).click()
    await dialog.getByText(`with the key paid and the arguments ${text}`).waitFor()
    await dialog.getByRole('button', { name: 'Delete' }).click()
    await page.getByText('No bindings yet.').waitFor()
    for await (const { value } of cluster.admin.consumer('__audit', { start: 'earliest' })) {
      const { action, details } = JSON.parse(String(value))
      if (action !== 'unbind') continue
      expect(details).toBe(`queue audited, key "paid", arguments ${text}`)
      break
    }

    await page.getByRole('link', { name: 'AMQP queues' }).click()
    await page.getByRole('button', { name: 'Delete queue' }).click()
    await dialog.getByText('It has 0 ready messages').waitFor()
    await send(channel, 'audited', ['a'])
    await dialog.getByLabel('to confirm').fill('audited')
    await dialog.getByRole('button', { name: 'Delete' }).click()
    await dialog.getByRole('alert').getByText('the preview is outdated').waitFor()
    expect(await readyIn(channel, 'audited')).toBe(1)
  })
})
