/** Users, sessions, schemas and group resets in the console, while their state changes elsewhere. */
import { describe, expect, it } from 'vitest'
import { GUARDED_AUTH } from '../auth/auth-support.ts'
import { MockProvider } from '../auth/mock-provider.ts'
import { SECURED_CLUSTER } from '../topologies.ts'
import { deployConsole, open, shareConsole } from './console-support.ts'
import { visit } from './visit.ts'

describe('three secured nodes', () => {
  const deployment = shareConsole(SECURED_CLUSTER)

  it('does not replace the password of a user who was created meanwhile', async (context) => {
    const cluster = deployment()
    const page = await open(context, cluster, '#/access')
    await page.route('**/AlterPasswords', async (route) => {
      await cluster.admin.admin.users.setPassword('shop', 'the first')
      await route.continue()
    })
    const dialog = page.getByRole('dialog')
    await page.getByRole('button', { name: 'New user' }).click()
    await dialog.getByLabel('Name').fill('shop')
    await dialog.getByLabel('Password').fill('the second')
    await dialog.getByRole('button', { name: 'Create' }).click()
    await dialog.getByRole('alert').getByText('user shop already exists').waitFor()
    await cluster.connect({ auth: { user: 'shop', password: 'the first' } })
  })

  it('refuses a password for the admin whose password comes from a file', async (context) => {
    const page = await open(context, deployment(), '#/access')
    const dialog = page.getByRole('dialog')
    await page.getByRole('button', { name: 'New user' }).click()
    await dialog.getByLabel('Name').fill('admin')
    await dialog.getByLabel('Password').fill('another')
    await dialog.getByRole('button', { name: 'Create' }).click()
    await dialog.getByRole('alert').getByText('auth.admin_password_file').waitFor()
  })

  it('marks an unknown user, and counts the current ACLs before deleting a user', async (context) => {
    const cluster = deployment()
    const { rules, users } = cluster.admin.admin
    const page = await open(context, cluster, '#/access/clerk', { expected: /status of 409/ })
    const dialog = page.getByRole('dialog')
    await page.getByText('Unknown user').waitFor()
    expect(await page.getByRole('button', { name: /New password|Delete/ }).count()).toBe(0)
    await page.getByRole('button', { name: 'New ACL' }).click()
    await dialog.getByLabel('Resource name').fill('sales')
    await dialog.getByRole('button', { name: 'Add' }).click()
    await page.getByRole('button', { name: 'Delete' }).click()
    await dialog.getByText('0 tokens and 1 ACL will be deleted').waitFor()
    await rules.add([{ user: 'clerk', operation: 'write', topic: 'sales' }])
    await dialog.getByRole('textbox').fill('clerk')
    await dialog.getByRole('button', { name: 'Delete' }).click()
    await dialog.locator('.effects').getByText('0 tokens and 2 ACLs will be deleted').waitFor()
    expect(await users.list()).toContainEqual(expect.objectContaining({ user: 'clerk', ruleCount: 2 }))
  })

  it('removes the buttons of an open page when their permission is revoked', async (context) => {
    const cluster = deployment()
    const { token } = await cluster.createUser('maker', [{ operation: 'all', cluster: true }])
    const button = (await open(context, cluster, '#/topics', { token, expected: /status of 403/ })).getByRole('button', {
      name: 'New topic',
    })
    await button.waitFor()
    await cluster.admin.admin.rules.remove([{ user: 'maker' }])
    await button.waitFor({ state: 'detached' })
  })

  it('clears the users and the ACLs when describe is revoked', async (context) => {
    const cluster = deployment()
    const { token } = await cluster.createUser('viewer', [{ operation: 'describe', cluster: true }])
    const hashes = ['#/access', '#/access?tab=rules', '#/access/app']
    const pages = await Promise.all(hashes.map((hash) => open(context, cluster, hash, { token, expected: /status of 403/ })))
    for (const page of pages) await page.getByRole('link', { name: 'app', exact: true }).first().waitFor()
    await cluster.admin.admin.rules.remove([{ user: 'viewer' }])
    for (const page of pages) await expect.poll(() => page.getByRole('row').count()).toBe(0)
  })

  it('drops the error of a refused schema once it is corrected', async (context) => {
    const cluster = deployment()
    const { token } = await cluster.createUser('author', [{ operation: 'all', subject: '*' }])
    const page = await open(context, cluster, '#/schemas', { token })
    const dialog = page.getByRole('dialog')
    await page.getByRole('button', { name: 'Register schema' }).click()
    await dialog.getByRole('textbox', { name: 'Subject' }).first().fill('notes-value')
    await dialog.getByLabel('Definition').fill('"strin"')
    await dialog.getByRole('button', { name: 'Register' }).click()
    await dialog.getByRole('alert').waitFor()
    await dialog.getByLabel('Definition').fill('"string"')
    await dialog.getByRole('button', { name: 'Check' }).click()
    await dialog.getByText('Valid, but').waitFor()
    expect(await dialog.getByRole('alert').count()).toBe(0)
  })

  it('sets only previewed offsets, and undoes the reset of partitions that had none', async (context) => {
    const cluster = deployment()
    const { groups } = cluster.admin.admin
    await cluster.createTopic('orders', { partitions: 3 })
    const producer = cluster.admin.producer()
    const write = () => Promise.all([0, 1, 2].map((partition) => producer.send('orders', { value: 'x', partition })))
    const commit = (offset: number, partition = 0) => groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition, offset }] })
    const committed = async () =>
      (await groups.offsets('billing')).flatMap(({ topic, offset }) => (topic === 'orders' ? [Number(offset)] : []))
    await Promise.all([write(), write(), write()])
    await commit(1)
    await cluster.createTopic('refunds', { partitions: 1 })
    await groups.resetOffsets('billing', 'earliest', { topics: [{ topic: 'refunds' }] })

    const page = await open(context, cluster, '#/groups/billing', { expected: /status of 409/ })
    const dialog = page.getByRole('dialog')
    const confirm = dialog.getByRole('button', { name: /^Reset/ })
    await page.getByRole('button', { name: 'Reset' }).click()
    await dialog.getByRole('combobox', { name: /^Topic/ }).selectOption('orders')
    await dialog.getByLabel('Reset to').selectOption('shift')
    await dialog.getByLabel('Shift by').fill('-10')
    await dialog.getByRole('cell', { name: '1 replayed' }).waitFor()
    await dialog.getByLabel('Reset to').selectOption('time')
    await dialog.getByLabel(/^Time \(/).waitFor()
    expect([await confirm.isDisabled(), await confirm.textContent()]).toEqual([true, 'Reset'])

    await dialog.getByLabel('Reset to').selectOption('latest')
    await dialog.getByRole('cell', { name: '2 skipped' }).waitFor()
    await commit(2)
    await confirm.click()
    await dialog.getByRole('alert').getByText('INVALID_UPDATE_VERSION').waitFor()
    await dialog.getByRole('cell', { name: '1 skipped' }).waitFor()
    expect(await committed()).toEqual([2])
    await write()
    await confirm.click()
    await page.getByText('3 partitions reset.').waitFor()
    expect(await committed()).toEqual([3, 3, 3])
    await page.getByRole('button', { name: 'Undo' }).click()
    await page.getByRole('button', { name: 'Undo' }).waitFor({ state: 'detached' })
    expect(await committed()).toEqual([2])

    await page.getByRole('button', { name: 'Delete' }).click()
    await dialog.getByText('offsets of 2 partitions will').waitFor()
    await commit(1, 1)
    await dialog.getByRole('textbox').fill('billing')
    await dialog.getByRole('button', { name: 'Delete' }).click()
    await dialog.getByText('offsets of 3 partitions will').waitFor()
    expect(await committed()).toEqual([2, 1])
  })
})

it('logs in with an OIDC token, and explains its expiry', async (context) => {
  const provider = await MockProvider.start()
  const key = await provider.addKey('first')
  const cluster = await deployConsole(SECURED_CLUSTER, { settings: { auth: { ...GUARDED_AUTH, oidc: provider.settings } } })
  await cluster.createTopic('orders', { partitions: 1 })
  const page = await visit(context, cluster.entry, '#/topics', { expected: /status of 401/ })
  const explanation = page.getByText('Your session has expired')
  await page.getByRole('button', { name: 'Use a token' }).click()
  expect(await explanation.count()).toBe(0)
  await page.getByLabel('Token').fill(await key.sign({ exp: Date.now() / 1000 + 3600 }))
  await page.getByRole('button', { name: 'Log in' }).click()
  await page.getByRole('row', { name: /^orders 1 / }).waitFor()
  const expired = await key.sign({ exp: Date.now() / 1000 - 3600 })
  await page.evaluate(`sessionStorage.setItem('tidemark-token', '${expired}')`)
  await explanation.waitFor()
})
