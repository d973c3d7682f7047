/** The status, result and cancellation of a job in the console. */
import { expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'
import { aborted, newQueue } from '../tasks/support.ts'
import { deployConsole, open } from './console-support.ts'

it('shows progress and results as text, and cancels a running job', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  const { topic, queue, send, work } = await newQueue(cluster)
  const [done, running] = [await send('quick'), await send('slow')]
  work(async (job, { signal }) => {
    if (job.offset === done.offset) return { html: '<img src=x>' }
    job.progress({ percent: 40 })
    return aborted(signal)
  })
  await queue.result(done)

  const page = await open(context, cluster, `#/queues/${topic}/g`)
  await page.getByRole('region', { name: 'Next jobs' }).getByRole('link', { name: '1' }).click()
  const job = page.getByRole('region', { name: 'Job', exact: true })
  await job.getByText('{"percent":40}').waitFor()
  await job.getByRole('button', { name: 'Cancel job' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Cancel job' }).click()
  await job.getByText('cancelled', { exact: true }).waitFor()
  expect((await queue.status(running)).state).toBe('cancelled')

  await page.getByLabel('Offset').fill('0')
  await page.getByRole('button', { name: 'Show', exact: true }).click()
  expect(await page.getByLabel('Result').textContent()).toContain('"html": "<img src=x>"')
  await page.getByLabel('Offset').fill('9')
  await page.keyboard.press('Enter')
  await page.getByText('no record at this offset').waitFor()
})
