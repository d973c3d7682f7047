/** Warnings about expired sessions, expired leases and outages, on virtual time. A paused process stands for a blocked event loop. */
import { expect, it, vi } from 'vitest'
import { outcomeOf, send, world } from './group/sim-support.ts'

const GROUP = { group: 'billing', start: 'earliest' } as const
const hang = (): Promise<void> => new Promise(() => {})

async function setUp() {
  const w = await world()
  const { cluster } = w
  await cluster.run(w.outside.tm.producer().send('orders', { key: 'k', value: 'v' }))
  const { tm, client, process } = cluster.openClient('app')
  const warn = vi.spyOn(client.warnings, 'warn')
  const warnings = (code: string): string => warn.mock.calls.flatMap((call) => (call[0] === `TIDEMARK_${code}` ? [call[2]] : [])).join('\n')
  const block = async (ms: number): Promise<void> => {
    await cluster.advance(2100)
    process.pause()
    await cluster.advance(ms)
    process.resume()
    await cluster.advance(2000)
  }
  return { w, cluster, tm, warnings, block }
}

it('names the blocked event loop and the record when a session expires, unless there is a listener', async () => {
  const { tm, warnings, block } = await setUp()
  const member = tm.consumer('orders', { ...GROUP, sessionTimeout: '8s' })
  outcomeOf(member.run(() => {}))
  await block(10_000)
  const first = warnings('PARTITIONS_LOST')
  expect(first).toMatch(/^lost orders-0.* session expired.* blocked for about 10 s.*sessionTimeout.* orders-0 at offset 0$/)
  const lost = vi.fn<() => void>()
  member.on('lost', lost)
  await block(10_000)
  expect([lost.mock.calls.length, warnings('PARTITIONS_LOST')]).toEqual([1, first])
})

it('names the blocked event loop and the job when a lease expires', async () => {
  const { tm, warnings, block } = await setUp()
  const errors: unknown[] = []
  outcomeOf(tm.queue('orders', { group: 'a' }).work(hang, { lease: '5s' }))
  outcomeOf(tm.queue('orders', { group: 'b' }).receive({ lease: '5s' }).next())
  outcomeOf(tm.queue('orders', { group: 'c' }).work(hang, { lease: '5s', onError: (error) => void errors.push(error) }))
  await block(10_000)
  const message = expect.stringMatching(/^the job orders-0 at offset 0 .* blocked for about 10 s.*`lease`$/)
  expect(warnings('LEASE_LOST').split('\n')).toEqual([message, message])
  expect(errors).toMatchObject([{ code: 'INVALID_RECORD_STATE', message }])
})

it('warns when groups, workers and tables cannot reach the cluster, and does not blame the event loop', async () => {
  const { cluster, tm, warnings } = await setUp()
  await cluster.run(tm.admin.createTopic('prices', { configs: { 'cleanup.policy': 'compact' } }))
  await import('../../client/table/table.ts')
  const table = outcomeOf(tm.table('prices'))
  await vi.waitUntil(() => cluster.advance(100).then(() => table.isOver), { timeout: 30_000 })
  outcomeOf(tm.consumer('orders', GROUP).run(() => {}))
  outcomeOf(tm.queue('orders', { group: 'a' }).work(() => {}))
  await cluster.advance(2000)
  cluster.split(['app'], ['n1'])
  outcomeOf(tm.queue('orders', { group: 'late' }).work(() => {}))
  await cluster.advance(150_000)
  expect(warnings('RETRYING')).toContain('cannot start yet')
  expect(warnings('PARTITIONS_LOST')).toContain('session timeout; last error: ')
  expect(warnings('GROUP_CANNOT_START')).toContain('cannot join')
  expect(warnings('RETRYING')).toContain('cannot lease or settle jobs of partition 0')
  expect(warnings('RETRYING')).toContain('cannot read its topic')
})

it('warns when a consumer closes with an unfinished record and an unconfirmed commit', async () => {
  const { w, cluster, tm, warnings } = await setUp()
  await send(w, 1)
  const member = tm.consumer('orders', { ...GROUP, closeTimeout: '1s' })
  outcomeOf(member.run(({ offset }) => (offset === 0n ? cluster.split(['app'], ['n1']) : hang())))
  await cluster.advance(2000)
  await cluster.run(member.close())
  expect(warnings('WORK_INTERRUPTED')).toBe('the record orders-0 at offset 1 was not finished within `closeTimeout`')
  expect(warnings('COMMIT_FAILED')).toContain('could not commit the offsets of orders-0')
})

it('unblocks the key of a hung handler one lease period after its timeout, with a warning', async () => {
  const { cluster, tm, warnings } = await setUp()
  const handler = vi.fn<typeof hang>().mockImplementationOnce(hang)
  outcomeOf(tm.queue('orders', { group: 'a' }).work(handler, { ordering: 'key', timeout: '5s', lease: '10s', retry: { backoff: 0 } }))
  await cluster.advance(14_900)
  expect([handler.mock.calls.length, warnings('HANDLER_HUNG')]).toEqual([1, ''])
  await cluster.advance(3000)
  expect([handler.mock.calls.length, warnings('HANDLER_HUNG')]).toEqual([2, expect.stringContaining('orders-0 at offset 0')])
})
