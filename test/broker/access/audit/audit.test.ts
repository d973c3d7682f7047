import { beforeEach, describe, expect, it } from 'vitest'
import { Audit, type AuditRecord, BUFFERED_MAX } from '../../../../broker/access/audit/audit.ts'
import { audited } from '../../../../broker/access/audit/audited.ts'
import { auditedController } from '../../../../broker/access/audit/controller-changes.ts'
import { FailingTasks } from '../../../../broker/limits/failing-tasks.ts'
import { QUEUE_PURGE } from '../../../../broker/queues/audit-changes.ts'
import type { PurgeResult } from '../../../../broker/queues/operations/purge-queues.ts'
import type { AccessRecord } from '../../../../controller/metadata/access.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { Log } from '../../../../runtime/runtime.ts'
import { VirtualTime } from '../../../sim/virtual-time.ts'

const CALLER = { access: { principal: 'User:ann' }, peer: '::ffff:10.0.0.7:4242' }
const TOPIC = { action: 'create', type: 'topic', name: 't' }

let time: VirtualTime
let failingTasks: FailingTasks
let lines: string[]
let written: AuditRecord[]
let failure: Error | undefined

const say = (event: string, fields: object = {}): void => void lines.push(`${event} ${JSON.stringify(fields)}`)
const log: Log = { debug: say, info: say, warn: say, error: say }

function openAudit(): Audit {
  const write = async (records: readonly AuditRecord[]): Promise<void> => {
    if (failure !== undefined) throw failure
    written.push(...records)
  }
  const audit = new Audit({ time: { atMost: () => time.now() }, timers: time, log }, 3, write, failingTasks)
  audit.open()
  return audit
}

beforeEach(() => {
  time = new VirtualTime()
  failingTasks = new FailingTasks(time, 2000)
  lines = []
  written = []
  failure = undefined
})

describe('an audit event', () => {
  it('is written as a log line, and as a record keyed by principal', async () => {
    openAudit().changed(CALLER, { ...TOPIC, details: 'retention.ms=1d' })
    await time.advance(0)
    expect(lines).toEqual([expect.stringMatching(/^access.changed .*"principal":"User:ann","host":"10.0.0.7"/)])
    const [{ key, value } = { key: '', value: '{}' }] = written
    expect([key, JSON.parse(value)]).toEqual([
      'User:ann',
      {
        time: expect.any(String),
        node: 3,
        principal: 'User:ann',
        host: '10.0.0.7',
        ...TOPIC,
        allowed: true,
        details: 'retention.ms=1d',
      },
    ])
  })

  it('is buffered while the topic is unwritable, and is written later in order', async () => {
    const audit = openAudit()
    failure = new TidemarkError('LEADER_NOT_AVAILABLE')
    for (const name of ['a', 'b', 'c']) audit.changed(CALLER, { ...TOPIC, name })
    await time.advance(5000)
    expect(written).toEqual([])
    expect(lines.filter((line) => line.startsWith('audit.not-written'))).toHaveLength(1)
    expect(failingTasks.list()).toMatchObject([{ task: 'audit', error: failure }])
    failure = undefined
    await time.advance(1000)
    expect(failingTasks.list()).toEqual([])
    expect(written.map(({ value }) => (JSON.parse(value) as { name: string }).name)).toEqual(['a', 'b', 'c'])
    expect(audit.droppedCount).toBe(0)
  })

  it('is only logged and counted when the buffer is full', async () => {
    const audit = openAudit()
    failure = new TidemarkError('DISK_FULL')
    for (let n = 0; n < BUFFERED_MAX + 5; n++) audit.changed(CALLER, TOPIC)
    expect(audit.droppedCount).toBe(5)
    expect(lines.filter((line) => line.startsWith('access.changed'))).toHaveLength(BUFFERED_MAX + 5)
    expect(lines.filter((line) => line.startsWith('audit.dropped'))).toHaveLength(1)
    const closed = audit.close(1000)
    await time.advance(1000)
    await closed
    expect(audit.droppedCount).toBe(BUFFERED_MAX + 5)
  })

  it('is truncated if it is too long', async () => {
    openAudit().changed(CALLER, { ...TOPIC, name: 'x'.repeat(100_000) })
    await time.advance(0)
    expect(written[0]?.value.length).toBeLessThan(2000)
  })
})

describe('an audited operation', () => {
  const purge = async (results: () => Promise<PurgeResult[]>, isForwarded = false): Promise<unknown[]> => {
    const operation = audited((_context, _broker, _request: { group: string; topic: string }) => results(), QUEUE_PURGE)
    await operation({ ...CALLER, isForwarded }, { audit: openAudit() }, { group: 'g', topic: 't' }).catch(() => {})
    await time.advance(0)
    return written.splice(0).map(({ value }) => JSON.parse(value).details)
  }
  const done = { partition: 0, purged: 3, error: undefined }
  const timedOut = new TidemarkError('REQUEST_TIMED_OUT', undefined, { outcome: 'indeterminate' })

  it('is recorded by the node that the client called, not by the node it was forwarded to', async () => {
    expect(await purge(async () => [done])).toEqual(['3 jobs of t, partitions 0'])
    expect(await purge(async () => [done], true)).toEqual([])
  })

  it('is recorded after a failure only if it may have been applied', async () => {
    const unknown = new TidemarkError('UNKNOWN_TOPIC')
    expect(await purge(() => Promise.reject(unknown))).toEqual([])
    expect(await purge(async () => [{ ...done, error: unknown }])).toEqual([])
    expect(await purge(() => Promise.reject(timedOut))).toEqual(['perhaps: REQUEST_TIMED_OUT; of t'])
    expect(await purge(async () => [done, { partition: 1, purged: 0, error: timedOut }])).toEqual([
      'perhaps: REQUEST_TIMED_OUT; 3 jobs of t, partitions 0',
    ])
  })
})

describe('a metadata change', () => {
  const request = {
    topics: [
      { name: 'a', configs: {} },
      { name: 'b', configs: { durability: 'none' } },
    ],
    validateOnly: false,
  }
  const controllerOf = (send: () => Promise<unknown>) => auditedController({ send } as never, openAudit())
  const told = (): string[] =>
    written.map(({ value }) => {
      const { action, type, name, details = '' } = JSON.parse(value) as Record<string, string>
      return `${action} ${type} ${name} ${details}`.trim()
    })

  it('is audited if it was applied, but not if it was rejected or only validated', async () => {
    const error = new TidemarkError('TOPIC_ALREADY_EXISTS')
    const controller = controllerOf(async () => ({
      topics: [
        { name: 'a', error },
        { name: 'b', error: undefined },
      ],
    }))
    await controller.send('createTopics', request, CALLER as never)
    await controller.send('createTopics', { ...request, validateOnly: true }, CALLER as never)
    await time.advance(0)
    expect(told()).toEqual(['create topic b durability=none'])
  })

  it('is audited once, by the node that the client called and not by the node it was forwarded to', async () => {
    const controller = controllerOf(async () => ({ topics: [] }))
    await controller.send('deleteTopics', { names: ['a'] }, { ...CALLER, isForwarded: true } as never)
    // A change that a node initiates itself has no caller, so it is not audited.
    await controller.send('deleteTopics', { names: ['a'] })
    await time.advance(0)
    expect(told()).toEqual([])
  })

  it('is audited even if its outcome is unknown', async () => {
    const controller = controllerOf(() => Promise.reject(new TidemarkError('REQUEST_TIMED_OUT', undefined, { outcome: 'indeterminate' })))
    await expect(controller.send('deleteTopics', { names: ['a'] }, CALLER as never)).rejects.toThrow()
    await time.advance(0)
    expect(told()).toEqual(['delete topic a perhaps: REQUEST_TIMED_OUT'])
  })

  it('keeps the details of an uncertain change, except for the values of unknown settings', async () => {
    const controller = controllerOf(() => Promise.reject(new TidemarkError('UNAVAILABLE')))
    const set = { 'retention.ms': '1d', 'ssl.key.password': 'SECRET' }
    const resources = [{ resource: { scope: 'topic' as const, name: 'a' }, set, reset: [] }]
    await expect(controller.send('alterConfigs', { resources, validateOnly: false }, CALLER as never)).rejects.toThrow()
    await time.advance(0)
    expect(told()).toEqual(['alter-configs topic a perhaps: UNAVAILABLE; retention.ms=1d, ssl.key.password'])
  })

  it('is not recorded when it lost against a concurrent change and will be retried', async () => {
    const controller = controllerOf(() => Promise.reject(new TidemarkError('INVALID_UPDATE_VERSION')))
    await expect(controller.send('alterPush', { name: 'a', before: undefined, after: undefined }, CALLER as never)).rejects.toThrow()
    await time.advance(0)
    expect(told()).toEqual([])
  })

  it('of users, ACLs and quotas names them, but includes no credentials', async () => {
    const secret = Buffer.from('SECRET')
    const scram = { user: 'bob', mechanism: 'SCRAM-SHA-256', iterations: 4096, salt: secret, storedKey: secret, serverKey: secret }
    const acl = {
      principal: 'User:bob',
      host: '*',
      operation: 'read',
      resourceType: 'topic',
      resourceName: 'pay',
      prefixed: true,
      denied: false,
    }
    const records: AccessRecord[] = [
      { entry: { $case: 'scram', value: scram }, removed: false },
      { entry: { $case: 'token', value: { user: 'bob', name: 'ci', digest: secret, createdMs: 1, expiresMs: 0 } }, removed: false },
      { entry: { $case: 'acl', value: acl }, removed: true },
      { entry: { $case: 'quota', value: { user: 'bob', clientId: '', limits: { producer_byte_rate: 5 } } }, removed: false },
    ]
    await controllerOf(async () => ({})).send('alterAccess', { records, removedUsers: ['eve'] }, CALLER as never)
    await time.advance(0)
    expect(told()).toEqual([
      'delete user eve',
      'alter user bob password for SCRAM-SHA-256',
      'create token ci of bob',
      'delete rule User:bob allow read topic pay* from *',
      'alter quota user bob, client * producer_byte_rate=5',
    ])
    const everything = JSON.stringify([lines, written])
    for (const text of ['SECRET', secret.toString('base64'), secret.toString('hex')]) expect(everything).not.toContain(text)
  })
})
