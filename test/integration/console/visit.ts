/** Opens the console of a real node in a real browser. Page errors, console warnings and requests to other hosts fail the test. */
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import type { Browser, BrowserContext, Page } from 'playwright-core'
import { expect, type TestContext } from 'vitest'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import type { NodeConfig } from '../../../broker/config/node-config.ts'
import type { Issued } from '../../../cli/security/certificate-maker.ts'
import { openConsole } from '../../../cli/console-files.ts'
import { openBrowser } from '../../support/browser.ts'
import { afterEachInEveryFile, afterEveryFile } from '../../support/shared-hooks.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'

const axe = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')

/** The browser of the current test file, once a test has needed it. */
let launched: Promise<Browser | undefined> | undefined
const contexts: BrowserContext[] = []
const complaints: string[] = []

export async function closePages(): Promise<void> {
  await Promise.all(contexts.splice(0).map((context) => context.close()))
}

afterEachInEveryFile(async () => {
  await closePages()
  expect(complaints.splice(0)).toEqual([])
})

afterEveryFile(async () => {
  const browser = launched
  launched = undefined
  await (await browser)?.close()
})

/** Starts nodes that serve the console. */
export async function nodesWithConsole(count = 1, settings: Partial<NodeConfig> = {}): Promise<readonly [TestNode, ...TestNode[]]> {
  const nodes = await clusterOf(count, settings)
  const configEntries = loadNodeConfig({}).entries
  await Promise.all(nodes.map((node) => node.start({ openConsole, configEntries })))
  return nodes as unknown as readonly [TestNode, ...TestNode[]]
}

export interface VisitOptions {
  /** The tab starts authenticated with this token. */
  readonly token?: string | undefined
  readonly colorScheme?: 'light' | 'dark'
  readonly width?: number
  readonly timezoneId?: string
  /** Matches expected errors. The browser logs every error response, which would otherwise fail the test. */
  readonly expected?: RegExp
  /** The client certificate that the browser presents. */
  readonly certificate?: Issued
}

/** Opens a page of the console. Skips the test where there is no browser. */
export async function visit(
  context: TestContext,
  { address, settings }: TestNode,
  hash = '',
  { colorScheme = 'light', width = 1280, timezoneId = 'UTC', expected, certificate, token }: VisitOptions = {},
): Promise<Page> {
  const browser = await (launched ??= openBrowser())
  if (browser === undefined) return context.skip('needs Chromium or Chrome on the PATH')
  const origin = `${settings.tls === undefined ? 'http' : 'https'}://${address}`
  const visitor = await browser.newContext({
    colorScheme,
    viewport: { width, height: 800 },
    timezoneId,
    // The browser does not trust the test CA.
    ignoreHTTPSErrors: true,
    ...(certificate && { clientCertificates: [{ origin, cert: Buffer.from(certificate.cert), key: Buffer.from(certificate.key) }] }),
  })
  contexts.push(visitor)
  const page = await visitor.newPage()
  page.setDefaultTimeout(50_000)
  if (token !== undefined) await page.addInitScript(`sessionStorage.setItem('tidemark-token', ${JSON.stringify(token)})`)
  const complain = (words: string): void => {
    if (expected?.test(words) !== true) complaints.push(`${hash}: ${words}`)
  }
  page.on('pageerror', ({ message }) => complain(message))
  page.on('console', (message) => {
    if (message.type() === 'error' || message.type() === 'warning') complain(message.text())
  })
  page.on('request', (request) => {
    const url = new URL(request.url())
    if (url.protocol !== 'blob:' && url.host !== address) complain(`asks ${url.host}`)
  })
  await page.goto(`${origin}/${hash}`)
  return page
}

/** Returns the accessibility violations that axe finds. `rules` limits the check to the axe rules with these names. */
export async function faultsOf(page: Page, rules?: readonly string[]): Promise<readonly string[]> {
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.evaluate(axe)
  const found = await page.evaluate(async (runOnly) => {
    const { axe } = globalThis as unknown as { readonly axe: { run(options: object): Promise<{ violations: readonly Violation[] }> } }
    interface Violation {
      readonly id: string
      readonly help: string
      readonly nodes: readonly { readonly html: string }[]
    }
    // Without `resultTypes`, axe also computes a selector for every element that passes a rule.
    return (await axe.run({ resultTypes: ['violations'], ...(runOnly && { runOnly }) })).violations.map(
      ({ id, help, nodes }) => `${id}: ${help}: ${nodes.map(({ html }) => html.slice(0, 200)).join(' ')}`,
    )
  }, rules)
  return found
}
