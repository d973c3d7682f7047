/** Deployments that serve the console, and a browser that opens it at their entry node. */
import type { Locator, Page } from 'playwright-core'
import { afterEach, beforeAll, type TestContext } from 'vitest'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { openConsole } from '../../../cli/console-files.ts'
import type { Deployment, DeployOptions, Topology } from '../topologies.ts'
import { closePages, type VisitOptions, visit } from './visit.ts'

/** Matches the errors that the browser logs for requests that fail while a node is down. */
export const OUTAGE = /net::ERR_|status of 50[34]/

export function deployConsole({ deploy }: Topology, options: DeployOptions = {}): Promise<Deployment> {
  return deploy({ ...options, start: { openConsole, configEntries: loadNodeConfig({}).entries } })
}

/** One deployment for the tests of a suite. Its topics are deleted after each test. */
export function shareConsole(topology: Topology, options: DeployOptions = {}): () => Deployment {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deployConsole(topology, { ...options, shared: true })
    return () => cluster.close()
  })
  afterEach(async () => {
    // Close the browser pages first, because they would keep requesting the deleted topics.
    await closePages()
    const { admin } = cluster.admin
    for (const { name } of await admin.listTopics()) if (!name.startsWith('__')) await admin.deleteTopic(name)
  })
  return () => cluster
}

/** Opens the console as the default user, or as another user if `look` has a `token`. */
export function open(context: TestContext, cluster: Deployment, hash = '', look: VisitOptions = {}): Promise<Page> {
  return visit(context, cluster.entry, hash, { token: cluster.user?.token, ...look })
}

export async function logIn(page: Page, { user, password }: { readonly user: string; readonly password: string }): Promise<void> {
  await page.getByLabel('User').fill(user)
  await page.getByLabel('Password').fill(password)
  await page.getByRole('button', { name: 'Log in' }).click()
}

/** The values in the list of messages, from the top. */
export function valuesOn(page: Page): Promise<string[]> {
  return page.locator('.messages .value').allTextContents()
}

/** The notice that lists the data missing from the page. */
export function gapsOn(page: Page): Locator {
  return page.getByRole('status').filter({ hasText: 'This page may be incomplete.' })
}
