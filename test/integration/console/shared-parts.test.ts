/** The behaviour that all pages get from the shared dialog, loading and inputs. */
import { expect, it } from 'vitest'
import { OPEN_NODE } from '../topologies.ts'
import { open, shareConsole } from './console-support.ts'

const deployment = shareConsole(OPEN_NODE)

it('cannot leave a dialog while its change runs', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  const page = await open(context, cluster, '#/topics/orders?tab=partitions', { expected: /404/ })
  const [requested, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const dialog = page.getByRole('dialog')
  await page.getByRole('button', { name: 'Delete' }).click()
  await dialog.getByLabel('to confirm').fill('orders')
  await page.route('**/DeleteTopic', async (route) => {
    requested.resolve()
    await released.promise
    await route.continue()
  })
  await dialog.getByRole('button', { name: 'Delete' }).click()
  await requested.promise
  expect(await dialog.getByRole('button', { name: 'Cancel' }).isDisabled()).toBe(true)
  for (const key of ['Escape', 'Escape']) await page.keyboard.press(key)
  expect(await dialog.isVisible()).toBe(true)
  released.resolve()
  await dialog.waitFor({ state: 'detached' })
})

it('shows the age of data whose polls fail, until a refresh succeeds', async (context) => {
  const cluster = deployment()
  await cluster.createTopic('orders', { partitions: 1 })
  const page = await open(context, cluster, '#/topics', { expected: /net::ERR_/ })
  await page.clock.install()
  await page.reload()
  await page.getByRole('link', { name: 'orders' }).waitFor()
  await page.route('**/tidemark.v1.*/*', (route) => route.abort())
  await page.clock.fastForward(120_000)
  const notice = page.getByText(/Some of this data is 2 m.* old/)
  await notice.waitFor()
  await page.unrouteAll()
  await expect.poll(() => page.getByText('Some of this data').count()).toBe(0)
})

it('keeps what is typed into the middle of a search box', async (context) => {
  const page = await open(context, deployment(), '#/topics?q=ad')
  const box = page.getByRole('searchbox')
  await page.getByText('No topic matches').waitFor()
  await box.focus()
  // The script never yields to the browser's hashchange event, like keys that are faster than it.
  const typed = await page.evaluate(`(async () => {
    const input = document.activeElement
    input.setSelectionRange(1, 1)
    for (const letter of 'bc') await document.execCommand('insertText', false, letter)
    return [input.value, input.selectionStart, document.querySelector('main .empty').textContent]
  })()`)
  expect(typed).toEqual(['abcd', 3, 'No topic matches “abcd”.'])
})
