/** Controllers that have lost their Raft store or their identity file, or that meet a leader with a different history. */
import { expect, it } from 'vitest'
import { MemoryRaftStore } from '../../../controller/quorum/memory-raft-store.ts'
import { SNAPSHOT_EVERY } from '../../../controller/quorum/raft-snapshots.ts'
import type { SimNode } from '../node.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const ONE_REPLICA = { configs: { 'min.insync.replicas': '1' } }

/** Returns the nodes with the active controller last, and leaves restarts to the test. */
function unsupervised(s: Scenario): [SimNode, SimNode, SimNode] {
  s.cluster.isSupervised = () => false
  s.cluster.oracles.expectsError = (_nodeId, event) => event === 'cluster.lost'
  return s.nodesByController.map((id) => s.node(id)) as [SimNode, SimNode, SimNode]
}

async function refusalOf(s: Scenario, node: SimNode): Promise<unknown> {
  const life = node.start()
  await s.until('the node has exited', () => life.failure !== undefined)
  return life.failure
}

it('a controller without its Raft store does not vote for a lagging one, and rejoins with its only replica', () =>
  play(ONE_REPLICA, async (s) => {
    const [node, behind, active] = unsupervised(s)
    await s.place(node.nodeId)
    await s.send(3)
    behind.kill()
    await s.cluster.run(s.admin.alterConfigs(TOPIC, { set: { 'segment.ms': '1h' } }))
    for (const one of [node, active]) one.kill()
    node.disk.restored({ files: node.disk.files, quorum: await new MemoryRaftStore().load() })
    behind.start()
    expect(await refusalOf(s, node)).toMatchObject({ code: 'DATA_DIR_INVALID', message: expect.stringMatching(/is missing.*`join`/) })
    node.join = [behind.nodeId, active.nodeId]
    node.start()
    await s.advance(20_000)
    expect(s.cluster.activeController).toBeUndefined()
    active.start()
    await s.until('it votes again', () => node.life?.inside?.broker()?.status.hasVote() === true)
    expect(s.cluster.image.topics.get(TOPIC)?.config.segmentMs).toBe(3_600_000)
  }))

it('the only replica of a controller without its identity file can be elected', () =>
  play(ONE_REPLICA, async (s) => {
    const [node, ...others] = unsupervised(s)
    await s.place(node.nodeId)
    await s.send(3)
    node.kill()
    await node.disk.files.remove('/data/meta.properties.json')
    // No replica is eligible until the election. The final check still expects every record.
    s.cluster.oracles.acceptsLoss = true
    node.join = others.map(({ nodeId }) => nodeId)
    node.start()
    await s.until('it has joined', () => s.cluster.isWhole)
    await s.cluster.run(s.admin.cluster.electLeaders('all', { unclean: true }))
  }))

it('a controller exits and keeps its metadata if a restored directory has elected a leader without it', () =>
  play({}, async (s) => {
    const [node, behind, active] = unsupervised(s)
    const image = await node.disk.image()
    behind.kill()
    for (let hours = 1; hours <= 20; hours++) await s.cluster.run(s.admin.alterConfigs(TOPIC, { set: { 'segment.ms': `${hours}h` } }))
    for (const one of [node, active]) one.kill()
    const { entries } = (await active.disk.image()).quorum
    node.disk.restored(image)
    // The invariants assume a single history of the metadata.
    s.acceptLoss()
    s.cluster.oracles.check = () => {}
    for (const one of [node, behind]) {
      one.snapshotEvery = SNAPSHOT_EVERY
      one.start()
    }
    await s.until('the two have started', () => node.isUp && behind.isUp)
    expect(await refusalOf(s, active)).toMatchObject({ code: 'DATA_DIR_INVALID', message: expect.stringContaining('conflicts with') })
    expect((await active.disk.image()).quorum.entries).toEqual(entries)
  }))

it.each(['shut down cleanly', 'crashed'])('a controller that has %s elects a leader with a crashed one only after recovery_wait', (how) =>
  play({ config: { recoveryWaitMs: 5000 } }, async (s) => {
    const [node, behind, active] = unsupervised(s)
    if (how === 'crashed') behind.kill()
    else await s.cluster.run(behind.stop())
    for (const one of [node, active]) one.kill()
    for (const one of [node, behind]) one.start()
    await s.advance(4900)
    expect(s.cluster.activeController).toBeUndefined()
    expect(s.countOf('quorum.vote-postponed', node.nodeId)).toBe(1)
    await s.until('the two have started', () => node.isUp && behind.isUp)
  }),
)

it('two controllers elect a leader without a wait if both have shut down cleanly, or if one has stayed up', () =>
  play({ config: { recoveryWaitMs: 86_400_000 } }, async (s) => {
    const [node, other, active] = unsupervised(s)
    await s.cluster.run(Promise.all([node, other, active].map((one) => one.stop())))
    for (const one of [node, other]) one.start()
    await s.until('the two have started', () => node.isUp && other.isUp)
    node.kill()
    await s.until('the quorum is lost', () => s.cluster.activeController === undefined)
    node.start()
    await s.until('the crashed node has started', () => node.isUp)
  }))

it('a restored directory and a lagging controller keep the metadata of a third that starts within recovery_wait', () =>
  play({ config: { recoveryWaitMs: 30_000 } }, async (s) => {
    const [node, behind, active] = unsupervised(s)
    const image = await node.disk.image()
    behind.kill()
    await s.cluster.run(s.admin.alterConfigs(TOPIC, { set: { 'segment.ms': '1h' } }))
    for (const one of [node, active]) one.kill()
    node.disk.restored(image)
    for (const one of [node, behind]) one.start()
    await s.advance(20_000)
    active.start()
    await s.until('all have started', () => s.cluster.isWhole)
    expect(s.cluster.image.topics.get(TOPIC)?.config.segmentMs).toBe(3_600_000)
  }))
