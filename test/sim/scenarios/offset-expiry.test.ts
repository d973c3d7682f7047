/** The committed offsets of topics that no member subscribes to. */
import { expect, it } from 'vitest'
import { SIM_CONFIG } from '../cluster.ts'
import { play, TOPIC } from './scenario.ts'

const RETENTION_MS = 20_000
const config = { groups: { ...SIM_CONFIG.groups, offsetsRetentionMs: RETENTION_MS } }

it.each([
  [1, 'never'],
  [3, 'never'],
  [1, 'before the pause'],
  [3, 'during the pause'],
])('keeps the offsets of a paused group, and for a while after it is resumed (%i nodes, a member joins %s)', (nodeCount, joins) =>
  play({ config, nodeCount, replicas: nodeCount }, async (s) => {
    const { cluster } = s
    const { groups } = s.admin
    const offsetCount = async (group: string) => (await cluster.run(groups.offsets(group))).filter(({ topic }) => topic === TOPIC).length
    const member = cluster.openClient().tm.consumer(/other/, { group: 'paused', start: 'latest' })
    await s.send(3)
    for (const group of ['paused', 'idle'])
      await cluster.run(groups.resetOffsets(group, 'latest', { topics: [{ topic: TOPIC, partitions: [0] }] }))
    if (joins === 'before the pause') void member.run(() => {})
    await cluster.run(groups.pause('paused'))
    await s.advance(2.5 * RETENTION_MS)
    expect([await offsetCount('paused'), await offsetCount('idle')]).toEqual([1, 0])
    expect(s.countOf('offsets.expired')).toBe(1)
    if (joins === 'during the pause') void member.run(() => {})
    await cluster.run(groups.resume('paused'))
    await s.advance(0.4 * RETENTION_MS)
    expect(await offsetCount('paused')).toBe(1)
    await s.advance(RETENTION_MS)
    expect(await offsetCount('paused')).toBe(0)
    await cluster.run(member.close())
  }),
)
