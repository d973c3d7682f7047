/** The console and the CLI flag schedules that are blocked or have no owner, and adopt them. */
import { expect, it, vi } from 'vitest'
import { openConsole } from '../../../cli/console-files.ts'
import { ScheduleValue } from '../../../protocol/gen/tidemark/v1/schedule_records.ts'
import { NO_CONTEXTS, runCli } from '../../cli/support.ts'
import { ADMIN, guardedNodes } from '../auth/auth-support.ts'
import { clientAs } from '../auth/client-support.ts'
import type { TestNode } from '../cluster-support.ts'
import { visit } from './visit.ts'

it('flags schedules that are blocked or have no owner, and adopts them', async (context) => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await node.start({ openConsole })
  const { admin } = await clientAs(ADMIN, [node])
  await admin.createTopic('days', { partitions: 1 })
  await admin.rules.add([{ user: 'ann', operation: 'write', topic: 'days' }])
  const ann = await clientAs({ token: await admin.users.createToken('ann', 'test') }, [node])
  const options = { to: 'days', cron: '@yearly', value: 'x' }
  await ann.admin.schedules.create('orphan', options)
  // Version 0.1.0 stored schedules without an owner.
  const { encode } = ScheduleValue
  const storing = vi.spyOn(ScheduleValue, 'encode').mockImplementation((value) => encode({ ...value, owner: undefined }))
  await ann.admin.schedules.create('legacy', options).finally(() => storing.mockRestore())
  await node.stop()
  await node.start({ openConsole })
  await admin.users.delete('ann')

  const env = { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: node.address, TIDEMARK_USER: ADMIN.user, TIDEMARK_PASSWORD: ADMIN.password }
  const { stdout, stderr } = await runCli(['schedule', 'list'], { env })
  expect(stdout).toMatch(/legacy .* none\n.*orphan .* blocked .* User:ann/)
  expect(stderr).toMatch(/schedule legacy has no owner.*adopt legacy.*\nschedule orphan is blocked: its owner User:ann was deleted/)

  const page = await visit(context, node, '#/queues?tab=schedules', { expected: /401/ })
  await page.getByLabel('User').fill(ADMIN.user)
  await page.getByLabel('Password').fill(ADMIN.password)
  await page.getByRole('button', { name: 'Log in' }).click()
  await page.getByText('Schedule orphan is blocked: its owner User:ann was deleted').waitFor()
  await page.getByRole('row', { name: /^orphan .* blocked User:ann/ }).waitFor()
  await page
    .getByRole('row', { name: /^legacy .* no owner/ })
    .getByRole('button', { name: 'Adopt' })
    .click()
  await page.getByRole('dialog').getByRole('button', { name: 'Adopt' }).click()
  await page.getByRole('row', { name: /^legacy .* User:admin/ }).waitFor()

  expect(await runCli(['schedule', 'adopt', 'orphan'], { env })).toMatchObject({ code: 0 })
  const adopted = { owner: 'User:admin', blocked: undefined }
  expect(await admin.schedules.list()).toMatchObject([adopted, adopted])
})
