/** The server's previews of destructive changes, and their confirmation after the state has changed. */
import { describe, expect, it, vi } from 'vitest'
import { Controller } from '../../controller/controller.ts'
import { AUDIT_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { contentOf } from './archive/archive-support.ts'
import { type Deployment, shareCluster, TOPOLOGIES } from './topologies.ts'

const CONFLICT = { code: 'INVALID_UPDATE_VERSION', outcome: 'failed' }

async function write(cluster: Deployment, topic: string, count: number, key = 'k'): Promise<void> {
  const records = Array.from({ length: count }, () => ({ key, value: 'x'.repeat(100) }))
  await cluster.tm.producer().send(topic, records)
}

/** Makes the queue read its jobs, and leaves the first one waiting for a retry. */
async function failFirst({ tm }: Deployment, topic: string, group: string): Promise<void> {
  for await (const job of tm.queue(topic, { group }).receive({ max: 1 })) {
    await job.retry({ after: '1h' })
    break
  }
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  const deployment = shareCluster(topology.deploy)

  async function filled(topic: string, count: number) {
    const cluster = deployment()
    await cluster.createTopic(topic, { partitions: 1 })
    if (count > 0) await write(cluster, topic, count)
    const { admin } = cluster.tm
    const follow = (group: string) => admin.groups.resetOffsets(group, 'earliest', { topics: [{ topic }] })
    return { cluster, admin, previews: admin.previews, follow }
  }

  it('counts the records that stricter settings delete', async () => {
    const { cluster, previews, follow } = await filled('limited', 1000)
    await follow('billing')
    await failFirst(cluster, 'limited', 'workers')
    const effects = async (set: Record<string, string>) => (await previews.alterConfigs('limited', { set })).effects
    const unread = 'Of these, the consumer group billing has 1,000 unread records.'
    await expect
      .poll(() => effects({ 'retention.ms': '30' }))
      .toEqual([
        'With retention.ms=30ms, up to 1,000 records will be deleted.',
        'Of these, 1,000 records will be kept until the queue workers is done.',
        unread,
        expect.stringContaining('even if no consumer has read it'),
      ])
    expect(await effects({ 'retention.bytes': '1' })).toEqual([
      expect.stringContaining('1,000 records will be deleted'),
      'Of these, the queue workers has 1,000 unread records.',
      unread,
    ])
    expect(await effects({ 'cleanup.policy': 'compact' })).toContain(unread)
    for (const set of [{ 'retention.ms': '1d' }, { 'retention.ms': '30d' }, { 'retention.bytes': '1GiB' }])
      expect(await previews.alterConfigs('limited', { set })).toMatchObject({ destructive: false })
    await expect(effects({ 'retention.ms': 'soon' })).rejects.toMatchObject({ code: 'INVALID_CONFIG' })
  })

  it('refuses a change of settings that has become destructive', async () => {
    const { cluster, previews } = await filled('harmless', 0)
    const change = await previews.alterConfigs('harmless', { set: { 'cleanup.policy': 'compact' } })
    expect(change.destructive).toBe(false)
    await write(cluster, 'harmless', 2)
    await expect(change.confirm()).rejects.toMatchObject(CONFLICT)
  })

  it('refuses to delete a recreated or changed topic, but accepts new records', async () => {
    const { cluster, admin, previews } = await filled('again', 1)
    const ofFirst = await previews.deleteTopic('again')
    await admin.deleteTopic('again')
    await cluster.createTopic('again', { partitions: 1 })
    await expect(ofFirst.confirm()).rejects.toMatchObject(CONFLICT)
    const ofSecond = await previews.deleteTopic('again')
    await admin.alterConfigs('again', { set: { 'retention.ms': '9d' } })
    await expect(ofSecond.confirm()).rejects.toMatchObject(CONFLICT)
    const current = await previews.deleteTopic('again')
    await write(cluster, 'again', 1)
    await current.confirm()
    await expect(admin.describeTopic('again')).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
  })

  it('keeps the jobs that are added after the preview of a purge, even if the queue has read them', async () => {
    const { cluster, admin, previews } = await filled('purged', 3)
    const queue = { topic: 'purged', group: 'purgers' }
    await failFirst(cluster, 'purged', 'purgers')
    const change = await previews.purgeQueue(queue)
    await write(cluster, 'purged', 5)
    for (let failed = 1; failed < 5; failed++) await failFirst(cluster, 'purged', 'purgers')
    expect(await change.confirm()).toBe(3)
    expect(await admin.queues.describe(queue)).toMatchObject([{ ready: 3, delayed: 2 }])
    await expect(previews.purgeQueue({ ...queue, group: 'typo' })).rejects.toMatchObject({ code: 'GROUP_ID_NOT_FOUND' })
  })

  it('refuses a malformed version', async () => {
    const { cluster } = await filled('kept', 0)
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"topic":"kept","confirm":""}' }
    expect(await (await cluster.fetch('/tidemark.v1.Previews/DeleteTopic', request)).text()).toContain('not the version of a preview')
  })

  it('purges completely only the jobs and delayed records that it has shown', async () => {
    const { cluster, previews } = await filled('whole', 3)
    const [queue, { admin }] = [{ topic: 'whole', group: 'g' }, cluster.tm]
    const delay = () => cluster.tm.producer().send('whole', { value: 'later', delay: '1h' })
    await failFirst(cluster, 'whole', 'g')
    await delay()
    const change = await previews.purgeQueue(queue, { complete: true })
    expect(change.effects.at(-1)).toContain('Cancels 1 delayed record')
    await Promise.all([write(cluster, 'whole', 5), delay(), delay()])
    expect(await change.confirm()).toBe(3)
    expect(await admin.queues.describe(queue)).toMatchObject([{ ready: 5, delayed: 0 }])
    expect(await admin.delayed.count('whole')).toMatchObject({ waiting: 2 })
  })

  it('keeps a topic or a user that gains a dependent while the confirmation is on its way to the controller', async () => {
    const { cluster, previews } = await filled('raced', 1)
    const { admin } = cluster.admin
    await cluster.createTopic('raced-copy', { partitions: 1 })
    await admin.users.createToken('raced', 'first')
    const races = [
      ['deleteTopics', await previews.deleteTopic('raced'), () => admin.routes.create('late', { from: 'raced', to: 'raced-copy' })],
      ['alterAccess', await previews.deleteUser('raced'), () => admin.users.createToken('raced', 'late')],
    ] as const
    for (const [method, change, interfere] of races) {
      const decide = Controller.prototype[method] as (...request: unknown[]) => Promise<never>
      const spy = vi.spyOn(Controller.prototype, method).mockImplementationOnce(async function (this: Controller, ...request: unknown[]) {
        await interfere()
        return decide.apply(this, request)
      })
      await expect(change.confirm().finally(() => spy.mockRestore())).rejects.toMatchObject(CONFLICT)
    }
  })

  if (!topology.isSecured) return

  it('names only the readers that the caller may describe', async () => {
    const { cluster, follow } = await filled('shared', 1)
    for (const group of ['mine', 'secret']) await follow(group)
    const { token } = await cluster.createUser('owner', [
      { operation: 'delete', topic: 'shared' },
      { operation: 'describe', group: 'mine' },
    ])
    const { effects } = await (await cluster.connect({ auth: { token } })).admin.previews.deleteTopic('shared')
    expect(effects.slice(1)).toEqual([expect.stringContaining('may not describe'), 'The consumer group mine loses 1 unread record.'])
  })

  it('audits the confirmations, and not the previews', async () => {
    const { cluster, previews } = await filled('audited', 2)
    await failFirst(cluster, 'audited', 'auditors')
    await (await previews.purgeQueue({ topic: 'audited', group: 'auditors' })).confirm()
    await (await previews.alterConfigs('audited', { set: { 'retention.ms': '9d' } })).confirm()
    await (await previews.deleteTopic('audited')).confirm()
    await cluster.tm.admin.amqp.declare({ kind: 'exchange', name: 'audited' })
    await (await previews.deleteAmqp({ kind: 'exchange', name: 'audited' })).confirm()
    await cluster.tm.admin.rules.add([{ user: 'auditors', operation: 'read', topic: 'other' }])
    await (await previews.deleteUser('auditors')).confirm()
    const actions = async () =>
      (await contentOf(cluster.admin, AUDIT_TOPIC))
        .map(({ value }) => JSON.parse(String(value)))
        .filter(({ name, action }) => /^audit(ed|ors)$/.test(name) && action !== 'create')
        .map(({ principal, action }) => `${principal} ${action}`)
    await expect.poll(actions).toEqual(['User:app purge', 'User:app alter-configs', ...Array(3).fill('User:app delete')])
  })
})
