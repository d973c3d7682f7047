/** What a mirror reports about revoked permissions, groups that are used in both clusters, and conflicting names. */
import { describe, expect, it } from 'vitest'
import { SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { commitAt, mirrorPair, offsetOf, pagesOf, sourceOf } from './support.ts'

const from = shareCluster(SECURED_CLUSTER.deploy)

describe.each(TOPOLOGIES.map((topology, at) => ({ ...topology, at })))('$name', ({ deploy, at }) => {
  const to = shareCluster(deploy)

  /** The source has two records, and a group and a user with the name of the topic. */
  async function prepare(prefix: string) {
    const pair = await mirrorPair(from(), to(), `${prefix}${at}`)
    const { name, source, target, mirrors } = pair
    const sasl = { mechanism: 'PLAIN', user: name, password: 'a secret of the reader' } as const
    const onTopic = (['read', 'describe-configs'] as const).map((operation) => ({ user: name, operation, topic: name }))
    const onGroup = [{ user: name, operation: 'describe', group: name }] as const
    await source.tm.admin.users.setPassword(name, sasl.password)
    await source.tm.admin.rules.add([...onTopic, ...onGroup])
    await source.untilInSync()
    await pair.write('a', 'b')
    await commitAt(source, name, name, 1)
    await pair.create({ from: { ...sourceOf(source), sasl } })
    await pair.untilPartition({ endOffset: 2n })
    await pair.restart()
    await expect.poll(() => offsetOf(target, name)).toBe(1)
    const expectReported = async (text: string): Promise<void> => {
      await source.untilInSync()
      expect((await mirrors.verify(name)).groupDifferences.join()).toContain(text)
      await pair.restart()
      await expect.poll(async () => (await mirrors.describe(name)).warnings.join()).toContain(text)
      await expect.poll(() => pagesOf(target, '/healthz')).toContain(text)
      await pair.untilPartition({ lag: 0, error: undefined })
      await expect(mirrors.promote(name)).rejects.toMatchObject({ code: 'MIRROR_NOT_READY', message: expect.stringContaining(text) })
    }
    return { ...pair, onTopic, onGroup, expectReported }
  }

  it('reports a group that the source denies, but not one that it has deleted', async () => {
    const { name, source, mirrors, onGroup, expectReported } = await prepare('denied')
    await source.tm.admin.rules.remove(onGroup)
    await expectReported(`group ${name}: the source denies describe`)
    await source.tm.admin.rules.add(onGroup)
    await source.tm.admin.groups.delete(name)
    await source.untilInSync()
    expect((await mirrors.verify(name)).groupDifferences).toEqual([])
  })

  it('reports a moved group that is ahead at the source, until it is omitted or deleted', async () => {
    const { name, source, target, mirrors, expectReported } = await prepare('moved')
    for await (const _ of target.tm.consumer(name, { group: name, start: 'earliest' })) break
    await commitAt(target, name, name, 1)
    await commitAt(source, name, name, 2)
    await expectReported(`group ${name} is ahead at the source`)
    await mirrors.update(name, { groups: '' })
    expect((await mirrors.verify(name)).groupDifferences).toEqual([])
    await target.tm.admin.groups.delete(name)
    await mirrors.update(name, { groups: name })
    await expect.poll(() => offsetOf(target, name)).toBe(2)
  })

  it('does not mistake a denied topic for a deleted one', async () => {
    const { name, source, mirrors, onTopic } = await prepare('hidden')
    await source.tm.admin.rules.remove(onTopic)
    await source.untilInSync()
    await expect(mirrors.verify(name)).rejects.toThrow('grant it read')
    await expect(mirrors.promote(name)).rejects.toThrow('grant it read')
  })

  it('creates only one of several concurrent mirrors of a topic', async () => {
    const { name, source, mirrors } = await mirrorPair(from(), to(), `race${at}`)
    const create = (id: number) => mirrors.create(`${name}-${id}`, { from: sourceOf(source), topics: name })
    const results = await Promise.allSettled([1, 2, 3, 4, 5].map(create))
    const refusal = { reason: { code: 'TOPIC_ALREADY_EXISTS' } }
    expect(results.filter(({ status }) => status === 'rejected')).toMatchObject([refusal, refusal, refusal, refusal])
    expect((await mirrors.list()).filter((mirror) => mirror.name.startsWith(name))).toHaveLength(1)
    await expect(create(6)).rejects.toThrow(/belongs to mirror .*--exclude-topics/)
  })
})
