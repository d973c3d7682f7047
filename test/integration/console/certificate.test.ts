/** The console for an administrator who has a client certificate and no password, as after the set-up in docs/operations/authentication.md. */
import type { Page } from 'playwright-core'
import { expect, it } from 'vitest'
import { openConsole } from '../../../cli/console-files.ts'
import { connect } from '../../../client/index.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { guardedNodes } from '../auth/auth-support.ts'
import { clients, type TestNode } from '../cluster-support.ts'
import { authority, certificate, giveCertificate } from '../tls-support.ts'
import { visit } from './visit.ts'

it('the administrator opens the console with the certificate or a token, and nodes do not appear in the audit log', async (context) => {
  const nodes = await guardedNodes(3, { adminPasswordFile: '' })
  const [entry] = nodes as [TestNode]
  for (const node of nodes) await giveCertificate(node, { clientAuth: 'want' })
  await Promise.all(nodes.map((node) => node.start({ openConsole })))
  const admin = certificate({ commonName: 'admin', hosts: [] })
  const tm = await connect(entry.address, { tls: { ca: authority.cert, cert: admin.cert, key: admin.key } })
  clients.push(tm)
  await tm.admin.createTopic('orders', { partitions: 3, replicas: 3 })
  /** Asserts that the overview page loads as `admin`, including its requests for the traffic rates of the other nodes. */
  const expectConsole = async (page: Page): Promise<void> => {
    const relayed = [2, 3].map((nodeId) => page.waitForResponse((response) => response.url().includes(`/nodes/${nodeId}/console/rates`)))
    await page.getByRole('link', { name: 'Overview' }).click()
    expect((await Promise.all(relayed)).map((response) => response.status())).toEqual([200, 200])
    await page.getByText('admin', { exact: true }).waitFor()
  }

  const withToken = await visit(context, entry, '#/topics', { expected: /401/ })
  await withToken.getByRole('button', { name: 'Use a token' }).click()
  const logIn = async (token: string): Promise<void> => {
    await withToken.getByLabel('Token').fill(token)
    await withToken.getByRole('button', { name: 'Log in' }).click()
  }
  await logIn('tmk_unknown')
  await withToken.getByRole('alert').getByText('unknown token').waitFor()
  await logIn(` ${await tm.admin.users.createToken('admin', 'console')} `)
  await withToken.getByRole('link', { name: 'orders' }).waitFor()
  await expectConsole(withToken)
  await tm.admin.users.deleteToken('admin', 'console')
  await withToken.reload()
  await withToken.getByLabel('Password').waitFor()

  const withCertificate = await visit(context, entry, '#/topics', { certificate: admin })
  await withCertificate.getByRole('link', { name: 'orders' }).waitFor()
  await expectConsole(withCertificate)

  const principals = async (): Promise<string[]> => {
    const records = await Array.fromAsync(tm.consumer(AUDIT_TOPIC, { start: 'earliest', end: 'now' }))
    const events = records.map(({ value }) => JSON.parse(String(value)) as { principal: string; action: string; allowed: boolean })
    return [...new Set(events.filter(({ action, allowed }) => action === 'log-in' && allowed).map(({ principal }) => principal))]
  }
  await expect.poll(principals).toEqual(['User:admin'])
})
