/** The backlog limit on the page of a queue. */
import { expect, it } from 'vitest'
import { Limited } from '../backlog/support.ts'
import { SECURED_CLUSTER } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'

it('shows the fullest partition and the expected wait', async (context) => {
  const topic = await Limited.create(await deployConsole(SECURED_CLUSTER), 'jobs', 10)
  await topic.finish(1)
  const page = await open(context, topic.cluster, '#/queues/jobs/g')
  await page.getByText('9 of 10').waitFor()
  await topic.finish(1)
  await page.getByText('8 of 10').waitFor()
  expect(await page.locator('.figures').first().textContent()).toMatch(/Expected wait\d/)
})
