/** Changes and mistakes that must not make a consumer group skip records silently. */
import { beforeAll, describe, expect, it } from 'vitest'
import type { GroupConsumerOptions, OffsetStore, Tidemark } from '../../../client/index.ts'
import { once } from '../../client/group/support.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { fromAllNodes } from '../jobs/job-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    return () => cluster.close()
  })

  /** Starts a member, and resolves once it has partitions. */
  async function join(topic: string | RegExp, options: Partial<GroupConsumerOptions> = {}) {
    const member = tm.consumer(topic, { group: topic, start: 'latest', ...options } as GroupConsumerOptions)
    const assigned = once(member, 'assigned')
    void member.run(() => {})
    await assigned
    return member
  }

  it('reads a partition that was added while the group was empty from its beginning', async () => {
    await cluster.createTopic('grown', { partitions: 1 })
    await (await join('grown')).close()
    await tm.admin.growTopic('grown', 2)
    await tm.producer().send('grown', { value: 'early', partition: 1 })
    await using member = tm.consumer('grown', { group: 'grown', start: 'latest' })
    member.on('assigned', async () => {
      await tm.producer().send('grown', { value: 'late', partition: 1 })
    })
    const values: string[] = []
    void member.run(({ value }) => void values.push(String(value)))
    await expect.poll(() => values).toContain('late')
    expect(values[0]).toBe('early')
  })

  it('reads a matching topic that was created while the group was empty from its beginning', async () => {
    await cluster.createTopic('tenant.a', { partitions: 1 })
    await (await join(/^tenant/, { group: 'tenants' })).close()
    await cluster.createTopic('tenant.b', { partitions: 1 })
    await tm.producer().send('tenant.b', { value: 'early' })
    await using member = tm.consumer(/^tenant/, { group: 'tenants', start: 'latest' })
    member.on('assigned', async () => {
      await tm.producer().send('tenant.b', { value: 'late' })
    })
    const values: string[] = []
    void member.run(({ value }) => void values.push(String(value)))
    await expect.poll(() => values).toContain('late')
    expect(values[0]).toBe('early')
  })

  it('keeps the position of a paused member, and continues there when the group is resumed', async () => {
    await cluster.createTopic('paused', { partitions: 1 })
    await using member = await join('paused')
    await Promise.all([once(member, 'paused'), tm.admin.groups.pause('paused')])
    await tm.producer().send('paused', { value: 'waiting' })
    expect(await tm.admin.groups.describe('paused')).toMatchObject({ paused: true, partitions: [{ committed: 0n }] })
    await tm.admin.groups.resume('paused')
    await expect.poll(() => tm.admin.groups.offsets('paused')).toMatchObject([{ offset: 1n }])
  })

  it('passes the topic id to an offset store, so that it can tell a recreated topic apart', async () => {
    const ids: string[] = []
    const offsets: OffsetStore = { load: ({ topicId }) => void ids.push(topicId) }
    await cluster.createTopic('stored', { partitions: 1 })
    await (await join('stored', { delivery: 'effectively-once', offsets })).close()
    expect(ids).toEqual([(await tm.admin.describeTopic('stored')).topicId])
  })

  it('makes a member with another filter wait until the others leave, and reports the wait', async () => {
    const warnings = captureWarnings()
    await Promise.all(['filtered', 'other'].map((name) => cluster.createTopic(name, { partitions: 3 })))
    await using first = await join('filtered', { filter: ['key=a', 'key=b'] })
    await using reordered = await join('filtered', { filter: ['key=b', 'key=a'] })
    await using _unrelated = await join('other', { group: 'filtered', filter: 'key=c' })
    expect(warnings).toEqual([])
    expect(await fromAllNodes(cluster, '/healthz')).not.toContain('GROUP_FILTER_MISMATCH')
    await using unfiltered = tm.consumer('filtered', { group: 'filtered', start: 'latest' })
    const idle = once(unfiltered, 'idle')
    void unfiltered.run(() => {})
    await idle
    expect(unfiltered.positions()).toEqual([])
    expect(warnings).toEqual([expect.stringMatching(/^TIDEMARK_FILTER_MISMATCH group filtered: /)])
    expect((await tm.admin.groups.describe('filtered')).filterMismatchTopics).toEqual(['filtered'])
    expect(await fromAllNodes(cluster, '/healthz')).toMatch(/GROUP_FILTER_MISMATCH.*group filtered has members that wait for filtered/)
    expect(await fromAllNodes(cluster, '/metrics')).toContain('tidemark_node_warning{code="GROUP_FILTER_MISMATCH"} 1')
    if (cluster.isSecured) {
      const { token } = await cluster.createUser('guest', [{ operation: 'describe', group: 'filtered' }])
      const guest = await cluster.connect({ auth: { token } })
      expect(await guest.admin.groups.describe('filtered')).not.toHaveProperty('filterMismatchTopics')
    }
    await Promise.all([first.close(), reordered.close()])
    await expect.poll(() => unfiltered.positions()).toHaveLength(3)
    expect(await fromAllNodes(cluster, '/healthz')).not.toContain('GROUP_FILTER_MISMATCH')
  })
})
