/** The pages of workflows and runs. */
import { expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'
import { deploy, fail, untilState } from '../workflows/support.ts'
import { deployConsole, open } from './console-support.ts'

it('finds runs by state and id, shows their timeline as text, and signals, retries and cancels them', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  let isRepaired = false
  const { flow } = deploy(cluster.tm, 'order', async (_, run) => {
    await run.step('charge', () => ({ html: '<img src=x>', id: 12345678901234567890n }))
    const approval = await run.waitFor('go', { timeout: '1d' })
    return run.step('ship', () => (isRepaired ? approval : fail('no <b>stock</b>')), { retry: { attempts: 2, backoff: 1 } })
  })
  for (const id of ['47/11?', 'other']) await untilState(flow, await flow.start({ cart: 1 }, { id }), 'suspended')

  const page = await open(context, cluster, '#/workflows')
  const [run, timeline] = ['Run', 'Timeline'].map((name) => page.getByRole('region', { name, exact: true }))
  const confirm = async (action: string, button = action): Promise<void> => {
    if (action === button) await page.getByRole('button', { name: `${action} …` }).click()
    await page.getByRole('dialog').getByRole('button', { name: button, exact: true }).click()
  }
  await page.getByRole('link', { name: 'order' }).click()
  await page.getByRole('link', { name: 'Suspended (2)' }).click()
  await page.getByRole('link', { name: '47/11?' }).click()
  await run!.getByText(/^event go until/).waitFor()
  await timeline!.getByText('{"html":"<img src=x>","id":12345678901234567890}').waitFor()
  await page.getByRole('button', { name: 'Signal …' }).click()
  await page.getByLabel('Value').fill('{"by": "Ann"}')
  await confirm('Signal', 'Send')
  await run!.getByText('step ship failed: no <b>stock</b>').waitFor()
  await timeline!.getByRole('link', { name: 'ship' }).click()
  await page
    .getByRole('region', { name: 'Step' })
    .getByText(/^Attempt 2/)
    .waitFor()
  isRepaired = true
  await confirm('Retry')
  await expect.poll(() => page.getByLabel('Result', { exact: true }).textContent()).toContain('"by": "Ann"')
  await expect.poll(() => timeline!.getByRole('row').last().textContent()).toMatch(/^shipstepcompleted1/)

  await page.getByRole('heading').getByRole('link', { name: 'order' }).click()
  await page.getByLabel('Run id').fill('other')
  await page.keyboard.press('Enter')
  await confirm('Cancel run')
  await run!.getByText('cancelled', { exact: true }).waitFor()
  await expect.poll(() => timeline!.getByRole('row').last().textContent()).toMatch(/^goeventclosed/)
})
