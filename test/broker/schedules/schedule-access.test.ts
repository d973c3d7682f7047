import { expect, it } from 'vitest'
import { credentialDigest } from '../../../broker/access/forwarded-caller.ts'
import { ownerAccess } from '../../../broker/access/owner-access.ts'
import type { Schedule } from '../../../broker/schedules/recurring.ts'
import { authorizeChange, authorizeRun, describeSchedule, redacted } from '../../../broker/schedules/schedule-access.ts'
import { type AccessEntry, accessKey } from '../../../controller/metadata/access.ts'
import { GuardedMetadata, passwordOf } from '../access/support.ts'

const ANN = { principal: 'User:ann', host: '127.0.0.1' }

function grant(operation: string, resourceName: string): AccessEntry {
  return { $case: 'acl', value: { ...ANN, operation, resourceType: 'topic', resourceName, prefixed: false, denied: false } }
}

/** Creates a schedule whose owner may write to its topic. */
async function setUp() {
  const metadata = new GuardedMetadata()
  const node = { guard: await metadata.guard(), view: metadata.view }
  const password = await passwordOf('ann', 'first')
  for (const entry of [password, grant('write', 'reports')]) metadata.change(entry)
  const schedule: Schedule = {
    name: 'daily',
    topic: 'reports',
    partition: undefined,
    key: Buffer.from('key'),
    value: Buffer.from('value'),
    headers: [['name', null]],
    cron: '@daily',
    zone: 'UTC',
    isPaused: false,
    nextMs: 1,
    lastMs: undefined,
    changeId: 0,
    owner: { ...ANN, credentialKey: accessKey(password), credentialDigest: credentialDigest(password) },
  }
  return { metadata, node, schedule, access: ownerAccess(node.guard, ANN.principal, ANN.host) }
}

it('a schedule runs only while its owner may write to the topic', async () => {
  const { metadata, node, schedule } = await setUp()
  expect(authorizeRun(node, schedule)).toBe(true)
  metadata.change(grant('write', 'reports'), true)
  expect(authorizeRun(node, schedule)).toBe(false)
})

it('a schedule stops running when the password of its owner changes', async () => {
  const { metadata, node, schedule } = await setUp()
  metadata.change(await passwordOf('ann', 'second'))
  expect(authorizeRun(node, schedule)).toBe(false)
})

it('replacing a schedule requires the write permission for both its current and its new topic', async () => {
  const { access, schedule } = await setUp()
  const replace = (from: string, topic: string) => () =>
    authorizeChange(access, { kind: 'create', name: 'daily', definition: { ...schedule, topic }, replace: true }, { topic: from })
  expect(replace('reports', 'reports')).not.toThrow()
  expect(replace('reports', 'payroll')).toThrow('User:ann may not write')
  expect(replace('payroll', 'reports')).toThrow('User:ann may not write')
})

it('the record of a schedule is visible only with the read permission', async () => {
  const { metadata, node, access, schedule } = await setUp()
  const description = describeSchedule(node, schedule)
  expect(redacted(access, description)).toMatchObject({ record: undefined, recordHidden: true })
  metadata.change(grant('read', 'reports'))
  expect(redacted(access, description)).toEqual(description)
})
