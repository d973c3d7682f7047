/** Dangerous dialogs whose subject changes between their opening and their confirmation. */
import type { Locator } from 'playwright-core'
import { expect, it, onTestFinished, type TestContext } from 'vitest'
import { mirrorPair } from '../mirrors/support.ts'
import { OPEN_NODE } from '../topologies.ts'
import { RawTransaction } from '../transactions/support.ts'
import { Receiver } from '../webhooks/push-support.ts'
import { open, shareConsole } from './console-support.ts'

const deployment = shareConsole(OPEN_NODE, { settings: { pushAllow: ['127.0.0.1'] } })

const REPLACED = 'changed or replaced meanwhile'

/** Opens a dialog, and waits until it shows `text`. */
async function openDialog(context: TestContext, hash: string, button: string, text: string): Promise<Locator> {
  const page = await open(context, deployment(), hash, { expected: /status of 4\d\d/ })
  await page.getByRole('button', { name: button }).click()
  await page.getByRole('dialog').getByText(text).first().waitFor()
  return page.getByRole('dialog')
}

/** Waits for the error `refusal`, or without one for the dialog to close. */
async function confirm(dialog: Locator, name: string | undefined, refusal?: string): Promise<void> {
  if (name !== undefined) await dialog.getByLabel('to confirm').fill(name)
  await dialog.locator('[type=submit]').click()
  await (refusal === undefined ? dialog.waitFor({ state: 'detached' }) : dialog.getByRole('alert').getByText(refusal).waitFor())
}

it('deletes only the shown binding, and an exchange or a queue only with its shown bindings', async (context) => {
  const { amqp } = deployment().tm.admin
  const bind = (routingKey: string) => amqp.declare({ kind: 'binding', source: 'events', destination: 'mail', routingKey })
  await amqp.declare({ kind: 'exchange', name: 'events' })
  await amqp.declare({ kind: 'queue', name: 'mail' })
  await bind('first')
  const binding = await openDialog(context, '#/exchanges?tab=binding', 'Delete binding', 'first')
  await bind('second')
  await confirm(binding, undefined)
  const queue = await openDialog(context, '#/exchanges?tab=queue', 'Delete queue', 'second')
  const exchange = await openDialog(context, '#/exchanges', 'Delete exchange', 'second')
  await bind('third')
  await confirm(queue, 'mail', 'the preview is outdated')
  await confirm(exchange, 'events', 'the preview is outdated')
  for (const [dialog, name] of [
    [exchange, 'events'],
    [queue, 'mail'],
  ] as const) {
    await dialog.locator('.effects').getByText('third').waitFor()
    await confirm(dialog, name)
  }
  expect(await amqp.list()).toEqual({ exchanges: [], queues: [], bindings: [] })
})

it.for([
  ['route', '#/routes/it', 'Delete'],
  ['webhook', '#/webhooks/it-hook', 'Delete'],
  ['schedule', '#/queues?tab=schedules', 'Delete'],
  ['token', '#/access/clerk', 'Revoke'],
] as const)('keeps a %s that has replaced the shown one', async ([kind, hash, button], context) => {
  const { routes, push, schedules, users } = deployment().tm.admin
  const { url } = await Receiver.start()
  const name = kind === 'webhook' ? 'it-hook' : 'it'
  const { create, remove } = {
    route: { create: (to: string) => routes.create(name, { from: 'source', to }), remove: () => routes.delete(name) },
    webhook: { create: (topic: string) => push.create(name, { topic, url }), remove: () => push.delete(name) },
    schedule: { create: (to: string) => schedules.create(name, { to, cron: '@yearly', value: 'v' }), remove: () => schedules.delete(name) },
    token: { create: () => users.createToken('clerk', name), remove: () => users.deleteToken('clerk', name) },
  }[kind]
  for (const topic of ['source', 'old', 'new']) await deployment().createTopic(topic, { partitions: 1 })
  await create('old')
  const dialog = await openDialog(context, hash, button, 'to confirm')
  // Stops the polls, so that the page does not notice the gap between the two resources.
  await dialog.page().evaluate('Object.defineProperty(document, "hidden", { value: true })')
  await remove()
  await create('new')
  await confirm(dialog, name, REPLACED)
  await remove()
})

it('removes only the shown ACL, and then returns the focus to the page', async (context) => {
  const { rules } = deployment().tm.admin
  await rules.add([{ user: 'ann', operation: 'read', topic: 'sales' }])
  const dialog = await openDialog(context, '#/access/ann', 'Remove ACL', 'sales')
  await rules.add([{ user: 'ann', operation: 'write', topic: 'sales' }])
  await dialog.getByRole('button', { name: 'Cancel' }).click()
  await expect.poll(() => dialog.page().evaluate('document.activeElement.ariaLabel')).toContain('Remove ACL: allow read')
  await dialog.page().keyboard.press('Enter')
  await confirm(dialog, undefined)
  expect(await rules.list()).toMatchObject([{ operation: 'write' }])
})

it('keeps a group that has committed an offset since the preview', async (context) => {
  const { groups } = deployment().tm.admin
  const commit = (partition: number) => groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition, offset: 0n }] })
  await deployment().createTopic('orders', { partitions: 2 })
  await commit(0)
  const dialog = await openDialog(context, '#/groups/billing', 'Delete', 'offsets of 1 partition')
  await commit(1)
  await confirm(dialog, 'billing', '')
  await dialog.getByText('offsets of 2 partitions').waitFor()
})

it('does not abort the transaction that follows the shown one', async (context) => {
  await deployment().createTopic('ledger', { partitions: 1 })
  const first = await RawTransaction.begin(deployment())
  await first.send('ledger', ['a'], 0)
  const dialog = await openDialog(context, '#/topics/ledger?tab=transactions', 'Abort …', 'will be discarded')
  await first.commit()
  const second = await RawTransaction.begin(deployment())
  onTestFinished(() => first.crash())
  onTestFinished(() => second.crash())
  await second.send('ledger', ['b'], 0)
  await confirm(dialog, undefined, 'Nothing was aborted')
  await second.commit()
})

it('does not force the promotion of a topic that the mirror has added meanwhile', async (context) => {
  const source = await OPEN_NODE.deploy()
  const { create, write, untilCopied, restart, mirrors } = await mirrorPair(source, deployment(), 'copied')
  await write('a')
  await create()
  await untilCopied()
  const dialog = await openDialog(context, '#/mirrors/copied', 'Promote', 'Copying ends')
  await dialog.getByLabel('Force').check()
  await source.createTopic('copied-too', { partitions: 1 })
  await restart()
  await expect.poll(async () => (await mirrors.describe('copied')).partitions).toHaveLength(2)
  await confirm(dialog, 'copied', 'topic copied-too was added meanwhile')
  await mirrors.promote('copied', { force: true })
})

it('sends no condition that a node of an earlier version would ignore', async (context) => {
  const dialog = await openDialog(context, '#/access', 'New user', 'Password')
  await dialog.page().route('**/DescribeCluster', (route) => route.fulfill({ json: { nodes: [{ featureLevel: 8 }] } }))
  await dialog.getByLabel('Name').fill('early')
  await dialog.getByLabel('Password').fill('a password')
  await confirm(dialog, undefined, 'Until every node is upgraded')
})
