/** Disks that are restored from a backup, cloned, empty, full or failing, and duplicate node processes. */
import { describe, expect, it } from 'vitest'
import type { DiskImage } from '../disk.ts'
import type { SimNode } from '../node.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

/**
 * Cluster options for a partition with two replicas. Tests place them on nodes 4 and 5, which are not controllers, so that faults on those
 * nodes do not affect the quorum.
 */
const TWO_COPIES = { nodeCount: 5, controllerCount: 3, replicas: 2, configs: { 'min.insync.replicas': '2' } } as const

/** Allows nodes to log these events at level error. */
function expectErrors(s: Scenario, ...events: string[]): void {
  s.cluster.oracles.expectsError = (_nodeId, event) => events.includes(event)
}

async function restart(s: Scenario, node: SimNode): Promise<void> {
  node.kill()
  await s.until('it is out', () => !s.state.isr.includes(node.nodeId))
  node.start()
  await s.untilInSync(4, 5)
}

/** Kills the node and restores its disk from a backup. */
function putBack(node: SimNode, image: DiskImage): void {
  node.kill()
  node.disk.restored(image)
}

describe('a node that restarts from an older image of its disk', () => {
  it('taken in an earlier incarnation stays out of the ISR and ELR until it catches up, and is not elected', () =>
    play(TWO_COPIES, async (s) => {
      await s.place(4, 5)
      const [leader, node] = [s.node(4), s.node(5)]
      await s.send(3)
      const image = await s.cluster.run(node.disk.image())
      await restart(s, node)
      await s.send(3)
      putBack(node, image)
      await s.until('it is out', () => s.state.isr.join() === '4')
      expect(s.state.elr).toEqual([5])
      node.start()
      await s.until('it has been told', () => s.said.some(({ event, fields }) => event === 'directory.renewed' && fields.nodeId === 5))
      leader.kill()
      await s.until('it is let in, as another disk', () => node.isUp && s.cluster.image.nodes.get(5)?.fenced === false)
      await s.until('the leader is out', () => s.state.leader === -1)
      // The node is up and is a replica, but lacks three records.
      expect(s.replicaOn(node).log.logEndOffset).toBe(3)
      expect(s.state.elr).toEqual([4])
      await s.advance(2000)
      expect(s.state.leader).toBe(-1)
      leader.start()
      await s.untilInSync(4, 5)
      expect(s.replicaOn(node).log.logEndOffset).toBe(6)
    }))

  it.each([[[5]], [[5, 4]]])('does not lead after an automatic restart, and its current disk can return (replicas %j)', (replicas) =>
    play({ ...TWO_COPIES, configs: { 'min.insync.replicas': '1' } }, async (s) => {
      await s.place(...replicas)
      const node = s.node(5)
      await s.send(3)
      const outdated = await s.cluster.run(node.disk.image())
      s.node(4).kill()
      await s.until('node 5 is the only in-sync replica', () => s.state.isr.join() === '5')
      node.kill()
      node.start()
      await s.send(3)
      const current = await s.cluster.run(node.disk.image())
      s.cluster.oracles.acceptsLoss = true
      putBack(node, outdated)
      node.start()
      s.node(4).start()
      await s.until('the directory is rejected', () => s.countOf('directory.renewed', 5) === 1)
      await s.until('the node has restarted', () => node.isUp && s.cluster.image.nodes.get(5)?.fenced === false)
      // Longer than `recovery_wait`.
      await s.advance(60_000)
      expect(s.state.leader).toBe(-1)
      putBack(node, current)
      node.start()
      await s.advance(60_000)
      expect(s.state.leader).toBe(-1)
      await s.cluster.run(s.admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true }))
      await s.untilInSync(...replicas.toSorted((a, b) => a - b))
      expect(s.replicaOn(node).log.logEndOffset).toBe(6)
    }),
  )

  it('taken in the latest incarnation is detected by the leader before it can be elected', () =>
    play(TWO_COPIES, async (s) => {
      await s.place(4, 5)
      const [leader, node] = [s.node(4), s.node(5)]
      await s.send(3)
      const image = await s.cluster.run(node.disk.image())
      await s.send(3)
      putBack(node, image)
      await s.until('it is out', () => s.state.isr.join() === '4')
      expect(s.state.elr).toEqual([5])
      expectErrors(s, 'replica.incomplete')
      // Suspend the durability checks: until the leader detects the loss, an incomplete replica is among the eligible leader replicas
      // (ELR).
      s.cluster.oracles.acceptsLoss = true
      node.start()
      await s.until('nobody counts on it', () => s.state.elr.length === 0)
      s.cluster.oracles.acceptsLoss = false
      expect(s.countOf('replica.incomplete', 4)).toBe(1)
      await s.untilInSync(4, 5)
      expect(s.replicaOn(node).log.logEndOffset).toBe(6)
      leader.kill()
      await s.until('it leads', () => s.state.leader === 5)
      leader.start()
    }))

  it.each([
    ['taken in an earlier incarnation', true],
    ['taken in the latest incarnation', false],
  ])('%s is rejected as a controller, and can rejoin as a new member', (_when, isEarlier) =>
    play({}, async (s) => {
      const [first, , active] = s.nodesByController as [number, number, number]
      const node = s.node(first)
      await s.send(3)
      const image = await s.cluster.run(node.disk.image())
      if (isEarlier) {
        node.kill()
        node.start()
        await s.untilInSync(1, 2, 3)
      }
      for (let at = 0; at < 5; at++) await s.cluster.run(s.admin.createTopic(`other-${at}`, { partitions: 1, replicas: 3 }))
      await s.send(3)
      putBack(node, image)
      await s.until('it is out', () => !s.state.isr.includes(first))
      s.cluster.isSupervised = (one) => one !== node
      expectErrors(s, 'cluster.lost')
      for (let attempt = 0; attempt < 3; attempt++) {
        const life = node.start()
        await s.until('it has ended', () => life.failure !== undefined)
        expect(life.failure).toMatchObject({ code: attempt === 0 ? 'DATA_DIR_OUTDATED' : 'DATA_DIR_INVALID' })
      }
      expect(s.cluster.activeController?.nodeId).toBe(active)
      await s.send(3)
      await joinAnew(s, node)
      // The node becomes a voter once it has caught up.
      let voters: readonly number[] = []
      for (let attempt = 0; attempt < 100 && voters.length < 3; attempt++) {
        await s.advance(100)
        const { members } = await s.cluster.run(s.admin.cluster.describeQuorum())
        voters = members.filter(({ voter }) => voter).map(({ nodeId }) => nodeId)
      }
      expect(voters).toHaveLength(3)
    }),
  )

  it('taken in an earlier incarnation does not help elect a controller that lacks committed entries', () =>
    play({}, async (s) => {
      const [node, behind, active] = s.nodesByController.map((id) => s.node(id)) as [SimNode, SimNode, SimNode]
      const image = await s.cluster.run(node.disk.image())
      const epoch = nodeEpochOn(s, behind, node)
      node.kill()
      node.start()
      await s.until('both know that it was started again', () => [behind, active].every((one) => nodeEpochOn(s, one, node) > epoch))
      await s.untilInSync(1, 2, 3)
      s.cut(behind.nodeId, [node.nodeId, active.nodeId])
      await s.cluster.run(s.admin.createTopic('late', { partitions: 1, replicas: 3 }))
      active.kill()
      putBack(node, image)
      await electsNobody(s, node, active)
      expect((await s.cluster.run(s.admin.listTopics())).map(({ name }) => name)).toContain('late')
      s.cluster.isSupervised = (one) => one !== node
      await joinAnew(s, node)
    }))
})

/**
 * Starts `node`, which has lost Raft state, and checks that it and the one other running controller cannot elect a leader. Then restarts
 * the former active controller `active`, and checks that an election succeeds and `node` exits.
 */
async function electsNobody(s: Scenario, node: SimNode, active: SimNode): Promise<void> {
  s.cluster.network.heal()
  s.cluster.isSupervised = () => false
  expectErrors(s, 'cluster.lost')
  const life = node.start()
  await s.advance(5000)
  expect(s.cluster.activeController).toBeUndefined()
  active.start()
  await s.until('those two have a leader', () => s.cluster.activeController !== undefined)
  await s.until('it has ended', () => life.failure !== undefined)
}

/** The node epoch of `node` in the metadata of `observer`. */
function nodeEpochOn(s: Scenario, observer: SimNode, node: SimNode): number {
  return s.cluster.imageOf(observer)?.nodes.get(node.nodeId)?.nodeEpoch ?? 0
}

/** Removes a controller whose data directory was rejected from the quorum, and restarts it so that it joins as a new member. */
async function joinAnew(s: Scenario, node: SimNode): Promise<void> {
  await s.cluster.run(s.admin.cluster.removeController(node.nodeId))
  node.join = s.cluster.nodes.filter((one) => one !== node).map(({ nodeId }) => nodeId)
  node.start()
  await s.untilInSync(1, 2, 3)
}

describe('a second process of a node', () => {
  it('with the same id and another directory is rejected while the first process is running', () =>
    play({ nodeCount: 4, controllerCount: 3 }, async (s) => {
      await s.place(4, 1, 2)
      const epoch = s.cluster.image.nodes.get(4)?.nodeEpoch
      const twin = s.cluster.makeNode(4, 'n4-twin')
      s.cluster.isSupervised = (one) => one !== twin
      const life = twin.start()
      await s.advance(4000)
      expect(life.isStarted).toBe(false)
      expect(
        s.said.some(
          ({ event, fields }) => event === 'registration.retried' && (fields.error as { code?: string }).code === 'DUPLICATE_NODE',
        ),
      ).toBe(true)
      expect(s.cluster.image.nodes.get(4)?.nodeEpoch).toBe(epoch)
      expect(s.state.leader).toBe(4)
      await s.send(2)
      twin.kill()
    }))

  it("with a controller's id and another directory does not replace it as a voter while it is running", () =>
    play({}, async (s) => {
      const [first, ...others] = s.nodesByController.map((id) => s.node(id)) as [SimNode, SimNode, SimNode]
      for (const node of [first, s.cluster.activeController as SimNode]) {
        const twin = s.cluster.makeNode(node.nodeId, `n${node.nodeId}-twin`)
        twin.join = others.map(({ nodeId }) => nodeId)
        s.cluster.isSupervised = (one) => one !== twin
        const life = twin.start()
        await s.until('it is told why', () =>
          s.said.some(
            ({ event, fields }) => event === 'registration.retried' && (fields.error as { code?: string }).code === 'DUPLICATE_NODE',
          ),
        )
        await s.advance(4000)
        expect(life.isStarted).toBe(false)
        const { members } = await s.cluster.run(s.admin.cluster.describeQuorum())
        expect(
          members
            .filter(({ voter, alive }) => voter && alive)
            .map(({ nodeId }) => nodeId)
            .sort((a, b) => a - b),
        ).toEqual([1, 2, 3])
        twin.kill()
        s.said.length = 0
      }
      await s.send(2)
    }))

  it('with a copy of the directory replaces the first process, which is then fenced', () =>
    play({ ...TWO_COPIES }, async (s) => {
      await s.place(4, 5)
      await s.send(3)
      const node = s.node(5)
      const twin = s.cluster.makeNode(5, 'n5-twin')
      twin.disk.restored(await s.cluster.run(node.disk.image()))
      expectErrors(s, 'cluster.lost')
      s.cluster.isSupervised = () => false
      const life = twin.start()
      const { life: first } = node
      await s.until('the first one has ended', () => first?.failure !== undefined)
      expect(first?.failure).toMatchObject({ code: 'FENCED_NODE_EPOCH' })
      await s.until('the copy is up', () => life.isStarted)
      const again = node.start()
      await s.until('the first one is refused', () => again.failure !== undefined)
      expect(again.failure).toMatchObject({ code: 'DATA_DIR_OUTDATED' })
      twin.kill()
      s.cluster.isSupervised = () => true
      node.start()
      await s.untilInSync(4, 5)
    }))
})

describe('a controller that restarts with an empty disk', () => {
  it('is rejected while its old disk has the only replica of a partition, and recovers with the old disk', () =>
    play({ configs: { 'min.insync.replicas': '1' } }, async (s) => {
      const node = s.node(s.nodesByController[0] as number)
      await s.place(node.nodeId)
      await s.send(3)
      node.kill()
      const image = await s.cluster.run(node.disk.image())
      node.loseDisk()
      s.cluster.isSupervised = (one) => one !== node
      node.join = s.cluster.nodes.filter((one) => one !== node).map(({ nodeId }) => nodeId)
      const life = node.start()
      await s.until('it has ended', () => life.failure !== undefined)
      expect(life.failure).toMatchObject({
        code: 'DATA_DIR_INVALID',
        message: expect.stringContaining(`complete replica of topic ${TOPIC}`),
      })
      putBack(node, image)
      node.join = []
      node.start()
      await s.untilInSync(node.nodeId)
      await s.send(3)
    }))

  it('R-id does not help elect a controller that lacks committed entries, even if the two have never communicated', () =>
    play({ seed: 2 }, async (s) => {
      const [behind, node, active] = s.nodesByController.map((id) => s.node(id)) as [SimNode, SimNode, SimNode]
      s.cut(behind.nodeId, [node.nodeId, active.nodeId])
      const { admin } = s.cluster.openClient('c1', active.nodeId).tm
      await s.cluster.run(admin.alterConfigs(TOPIC, { set: { 'segment.ms': '1h' } }))
      active.kill()
      node.loseDisk()
      await electsNobody(s, node, active)
      expect(s.cluster.image.topics.get(TOPIC)?.config.segmentMs).toBe(3_600_000)
      await joinAnew(s, node)
    }))
})

describe('a replica that cannot be opened', () => {
  it.each([
    ['a full disk', 'write', 'ENOSPC'],
    ['no free file descriptor', 'open', 'EMFILE'],
  ] as const)('because of %s is opened when the condition clears', (_reason, operation, code) =>
    play({}, async (s) => {
      expectErrors(s, 'partition.open-failed')
      const [, node] = s.followers
      node.disk.files.inject({ operation, code, pathEnd: 'late-0/partition.json.tmp' })
      await s.cluster.run(s.admin.createTopic('late', { partitions: 1, replicas: 3 }))
      await s.until('it has failed', () => s.countOf('partition.open-failed', node.nodeId) === 1)
      await s.until('it is open', () => s.cluster.partitionOf(node, 'late') !== undefined)
      await s.until('all are in sync', () => s.cluster.stateOf('late')?.isr.length === 3)
    }),
  )
})

it('a leader whose disk fails does not make followers drop committed records, even if it had not synced them', () =>
  play({ configs: { durability: 'replicated' } }, async (s) => {
    s.cluster.oracles.expectsError = () => true
    const { leader } = s
    for (const name of ['p1', 'p2', 'p3']) s.producer(name).start([TOPIC], 10)
    s.follow()
    await s.advance(5000)
    leader.disk.files.inject({ operation: 'datasync', code: 'EIO', pathEnd: `${TOPIC}-0/${'0'.repeat(20)}.log` })
    await s.until('another leads', () => s.state.leader !== leader.nodeId)
    await s.advance(1000)
    leader.kill()
    leader.start()
  }))

it('a leader whose disk fails before it knows the high watermark does not make followers drop committed records', () =>
  play({ configs: { durability: 'replicated' } }, async (s) => {
    s.cluster.oracles.expectsError = () => true
    await s.send(5)
    await s.advance(3000)
    await s.send(1)
    const [next] = s.followers
    const replica = s.replicaOn(next)
    await s.lead(next.nodeId)
    next.disk.files.inject({ operation: 'datasync', code: 'EIO', pathEnd: `${TOPIC}-0/${'0'.repeat(20)}.log` })
    replica.log.flush().catch(() => {})
    await s.until('another leads', () => s.state.leader !== next.nodeId)
    await s.advance(1000)
    next.kill()
    next.start()
  }))

it('E01 a leader whose disk is full hands over to another replica, and becomes leader again when it has free space', () =>
  play({}, async (s) => {
    const { leader, followers } = s
    const { files } = leader.disk
    await s.send(5)
    files.capacityBytes = files.usedBytes
    await s.send(5)
    expect(s.state.isr).toEqual(followers.map(({ nodeId }) => nodeId))
    expect(s.cluster.image.nodes.get(leader.nodeId)).toMatchObject({ fenced: false })
    files.capacityBytes = Number.MAX_SAFE_INTEGER
    await s.until('it leads again', () => s.state.leader === leader.nodeId)
    await s.untilInSync(1, 2, 3)
  }))

it('a partition with `durability=none` accepts records again once a full disk has free space', () =>
  play({ replicas: 1, configs: { durability: 'none' } }, async (s) => {
    s.acceptLoss()
    s.cluster.oracles.expectsError = () => true
    await s.send(5)
    s.leader.disk.files.inject({ operation: 'write', code: 'ENOSPC', pathEnd: '.log' })
    const producer = s.cluster.openClient('other').tm.producer({ acks: 'leader' })
    await s.cluster.run(producer.send(TOPIC, { value: 'taken back' }).catch(() => {}))
    await s.until('the disk was full', () => s.countOf('disk.full') > 0)
    await s.cluster.run(producer.send(TOPIC, { value: 'later' }))
  }))
