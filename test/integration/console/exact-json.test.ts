/** The console writes, finds, shows and downloads JSON numbers with every digit. */
import { readFile } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { client } from '../cluster-support.ts'
import { nodesWithConsole, visit } from './visit.ts'

const VALUE = '{"id": 1541815603606036481, "2": 99999999999999.99, "1": ["]", 1.10]}'

it('preserves JSON numbers from the write dialog to search, message view and download', async (context) => {
  const [node] = await nodesWithConsole()
  const tm = await client(node)
  await tm.admin.createTopic('orders', { partitions: 1 })
  const others = ['{"id": 1541815603606036482}', '[INFO] 12 34', '1'.repeat(300)]
  await tm.producer().send(
    'orders',
    others.map((value) => ({ value })),
  )
  const page = await visit(context, node, '#/topics/orders')
  const lines = (): Promise<string[]> => page.locator('.messages .value').allTextContents()
  const shown = page.getByLabel('Value', { exact: true })

  await expect.poll(lines).toContain(`${'1'.repeat(240)}…`)
  await page.getByRole('button', { name: '[INFO]' }).click()
  expect(await shown.textContent()).toBe('[INFO] 12 34')
  await page.getByRole('button', { name: '[INFO]' }).click()

  await page.getByRole('button', { name: /^Write/ }).click()
  await page.getByRole('dialog').getByLabel('Value').fill(VALUE)
  await page.getByRole('dialog').getByRole('button', { name: 'Write' }).click()
  await expect.poll(lines).toContain(VALUE)
  // Reload first, because a search only covers records up to the end offsets that the page loaded last.
  await page.reload()
  await page.getByRole('searchbox').fill('1541815603606036481')
  await expect.poll(lines).toEqual([VALUE])

  await page.getByRole('button', { name: '1541815603606036481' }).click()
  expect(await shown.textContent()).toBe('{\n  "id": 1541815603606036481,\n  "2": 99999999999999.99,\n  "1": [\n    "]",\n    1.10\n  ]\n}')
  const [download] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name: 'Save' }).click()])
  expect(await readFile(await download.path(), 'utf8')).toBe(VALUE)
})
