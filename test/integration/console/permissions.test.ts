/** Users, tokens, ACLs and the audit log in the console. */
import { describe, expect, it } from 'vitest'
import { ADMIN, showing } from '../auth/auth-support.ts'
import { SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { deployConsole, logIn, open, shareConsole } from './console-support.ts'
import { visit } from './visit.ts'

it('creates a user who can log in, a token that is shown once, and ACLs with a preview of their effect', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  const tm = cluster.admin
  await tm.admin.rules.remove([{ user: 'app' }])
  await tm.admin.users.delete('app')
  await cluster.createTopic('orders.eu', { partitions: 1 })
  const page = await visit(context, cluster.entry, '#/access', { expected: /400|401/ })
  const dialog = page.getByRole('dialog')
  const done = () => dialog.waitFor({ state: 'detached' })
  await logIn(page, ADMIN)

  await page.getByRole('button', { name: 'New user' }).click()
  await dialog.getByLabel('Name').fill('billing')
  await dialog.getByLabel('Password').fill('pässword 1')
  await dialog.getByText('has no permissions until an ACL grants them').waitFor()
  await dialog.getByRole('button', { name: 'Create' }).click()
  await page.getByRole('heading', { name: 'billing' }).waitFor()
  const canAuthenticate = async (password: string): Promise<boolean> => {
    try {
      await using one = await cluster.connect({ auth: { user: 'billing', password } })
      await one.admin.listTopics()
      return true
    } catch {
      return false
    }
  }
  expect(await canAuthenticate('pässword 1')).toBe(true)

  await page.getByRole('button', { name: 'New password' }).click()
  await dialog.getByLabel('Password').fill('another')
  await dialog.getByText('rejected within a second').waitFor()
  await dialog.getByRole('button', { name: 'Set' }).click()
  await done()
  await expect.poll(() => canAuthenticate('pässword 1')).toBe(false)
  expect(await canAuthenticate('another')).toBe(true)

  await page.getByRole('button', { name: 'New ACL' }).click()
  await dialog.getByLabel('Resource name').fill('orders.*')
  await dialog.getByText('allow read on topic orders.* for billing').waitFor()
  await dialog.getByText('Access changes from denied to allowed: this ACL applies.').waitFor()
  expect(await tm.admin.rules.list()).toEqual([])
  await dialog.getByRole('button', { name: 'Add' }).click()
  await done()
  await page.getByRole('row', { name: /^billing \* allow read topic orders\.\*/ }).waitFor()
  expect((await tm.admin.rules.check('billing', 'read', { topic: 'orders.eu' })).allowed).toBe(true)

  await page.getByRole('button', { name: 'New ACL' }).click()
  await dialog.getByLabel('Permission').selectOption('deny')
  await dialog.getByLabel('Resource name').fill('or* ')
  await dialog.getByText('Access changes from allowed to denied, for example: deny read on topic orders.* for billing.').waitFor()
  await dialog.getByLabel('Host').fill('localhost')
  await dialog.getByRole('alert').filter({ hasText: 'must be an IP address' }).waitFor()
  await dialog.getByRole('button', { name: 'Cancel' }).click()
  await done()

  await page.getByRole('button', { name: 'New token' }).click()
  await dialog.getByLabel('Name').fill('nightly')
  await dialog.getByRole('button', { name: 'Create' }).click()
  await done()
  const token = await page.getByLabel('Token', { exact: true }).inputValue()
  const statusWith = async (): Promise<number> => (await cluster.fetch('/topics/orders.eu/records', { headers: showing(token) })).status
  await expect.poll(statusWith).toBe(200)
  await page.reload()
  await page.getByRole('row', { name: /^nightly / }).waitFor()
  expect(await page.getByText(token).count()).toBe(0)
  await page.getByRole('button', { name: 'Revoke nightly' }).click()
  await dialog.getByRole('textbox').fill('nightly')
  await dialog.getByRole('button', { name: 'Revoke' }).click()
  await done()
  await expect.poll(statusWith).toBe(401)

  await tm.admin.rules.add([{ user: '*', operation: 'all', topic: '*' }])
  await page.getByRole('button', { name: 'Remove ACL' }).click()
  await dialog.getByText('Access stays allowed: the ACL “allow all on topic * for *” applies.').waitFor()
  await dialog.getByRole('button', { name: 'Remove' }).click()
  await page.getByText('No ACLs yet.').waitFor()
  expect((await tm.admin.rules.list()).map(({ user }) => user)).toEqual(['*'])

  await page.getByRole('button', { name: 'Delete' }).click()
  await dialog.getByRole('textbox').fill('billing')
  await dialog.getByRole('button', { name: 'Delete' }).click()
  await page.getByText('No users yet.').waitFor()
  expect(await canAuthenticate('another')).toBe(false)
})

it('shows the audit log, newest first, to users who may read it, and searches it', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  const tm = cluster.admin
  for (const name of ['orders', 'payments']) await cluster.createTopic(name, { partitions: 1 })
  await tm.admin.users.setPassword('guest', 'a password')
  await tm.admin.rules.add([{ user: 'guest', operation: 'describe', cluster: true }])
  const guest = await cluster.connect({ auth: { user: 'guest', password: 'a password' } })
  await expect(guest.admin.createTopic('mine', { partitions: 1 })).rejects.toThrow()

  const page = await visit(context, cluster.entry, '#/access?tab=audit', { expected: /401|403/ })
  await logIn(page, ADMIN)
  const lines = page.getByRole('list', { name: 'Messages' }).getByRole('listitem')
  await lines.filter({ hasText: /User:admin\s*create topic orders/ }).waitFor()
  await lines.filter({ hasText: /User:guest\s*denied: create topic mine/ }).waitFor()
  const texts = (await lines.allTextContents()).join('\n')
  expect(texts.indexOf('create topic payments')).toBeLessThan(texts.indexOf('create topic orders'))
  await page.getByRole('searchbox').fill('denied: CREATE')
  await expect.poll(() => lines.count()).toBe(1)
  await page.getByRole('searchbox').fill('')
  await tm.admin.deleteTopic('orders')
  await lines.filter({ hasText: 'delete topic orders' }).waitFor()

  await page.getByRole('button', { name: 'Log out' }).click()
  await logIn(page, { user: 'guest', password: 'a password' })
  await page.getByRole('link', { name: 'ACLs' }).waitFor()
  await page.getByRole('alert').waitFor()
  expect(await page.getByRole('link', { name: 'Audit' }).count()).toBe(0)
  await page.goto(cluster.url('/#/access'))
  await page.getByRole('row', { name: /^guest / }).waitFor()
  expect(await page.getByRole('button', { name: /New|Delete|Remove/ }).count()).toBe(0)
})

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareConsole(topology, { settings: { audit: 'off' } })

  it('refuses to preview the effect of an invalid ACL', async () => {
    const cluster = deployment()
    const question = { principal: 'User:billing', operation: 'read', resourceType: 'topic', resourceName: 'orders' }
    const ask = async (added: object): Promise<{ readonly status: number; readonly text: string }> => {
      const response = await cluster.fetch('/tidemark.v1.Access/CheckAccess', {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ ...question, added: [{ ...question, host: '*', ...added }] }),
      })
      return { status: response.status, text: await response.text() }
    }
    expect(await ask({})).toMatchObject({ status: 200, text: expect.stringContaining('"allowed":true') })
    expect(await ask({ operation: 'raed' })).toMatchObject({ status: 400, text: expect.stringContaining('unknown operation') })
  })

  it('explains how to enable the audit log when it is off', async (context) => {
    const cluster = deployment()
    const page = await open(context, cluster, '#/access?tab=audit')
    await page.getByText('The audit log is disabled.').waitFor()
    await page.getByText('TIDEMARK_AUDIT=on').waitFor()
  })
})
