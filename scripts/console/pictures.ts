/**
 * Takes the README's screenshot of the console, on a real node with sample data: `node scripts/run.mjs scripts/console/pictures.ts`.
 * The npm package includes the file, so reduce it to a palette of 256 colours afterwards.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect, type Tidemark } from '../../client/index.ts'
import { NodeProcess } from '../../test/support/node-process.ts'
import { root } from '../tools.ts'
import { openBrowser } from '../../test/support/browser.ts'

const PICTURE = join(root, 'docs/pictures/console.png')
const SIZE = { width: 1180, height: 640 }
const ITEMS = ['lamp', 'chair', 'kettle', 'notebook', 'umbrella']

const directory = mkdtempSync(join(tmpdir(), 'tidemark-pictures-'))
const node = await NodeProcess.start(directory)
try {
  await using tm = await connect(node.address)
  await fill(tm)
  await using browser = await openBrowser()
  if (browser === undefined) throw new Error('this needs Chromium or Chrome on the PATH')
  const page = await browser.newPage({ viewport: SIZE, deviceScaleFactor: 1.5 })
  await page.goto(`http://${node.address}/#/topics/orders`)
  await page.getByRole('button', { name: 'umbrella' }).first().click()
  await page.getByLabel('Value').waitFor()
  await page.screenshot({ path: PICTURE })
  console.log(`wrote ${PICTURE}`)
} finally {
  await node.stop()
  rmSync(directory, { recursive: true, force: true })
}

async function fill(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic('orders', { partitions: 3 })
  const producer = tm.producer()
  for (let order = 1; order <= 40; order++) {
    const items = [{ name: ITEMS[order % ITEMS.length], count: 1 + (order % 3) }]
    const value = JSON.stringify({ order, total: 10 + ((order * 37) % 90), currency: 'EUR', items })
    await producer.send('orders', { key: `customer-${1 + (order % 7)}`, value, headers: { source: 'shop' } })
  }
}
