/** Recovering a quorum from one surviving controller, and the return of the lost controllers. */
import { expect, it, onTestFinished } from 'vitest'
import { Controller } from '../../controller/controller.ts'
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { RaftLog } from '../../controller/quorum/raft-log.ts'
import { AHEAD, recoverQuorum } from '../../controller/quorum/recover-quorum.ts'
import { readQuorum, type StoredQuorum } from '../../controller/quorum/stored-quorum.ts'
import { partsOf, requestOf } from './fixtures.ts'
import { activeOf, Hub, start, voter } from './quorum-fixtures.ts'

const THREE = [voter(1), voter(2), voter(3)]

async function storedIn(store: MemoryRaftStore): Promise<StoredQuorum> {
  const quorum = readQuorum(await store.load())
  if (quorum === undefined) throw new Error('the controller was in a quorum')
  return quorum
}

function controllerOf(log: RaftLog): Controller {
  const controller = new Controller(log, partsOf())
  onTestFinished(() => controller.close())
  return controller
}

/**
 * Runs three controllers, creates a topic, stops them and returns their stores. The first store is recovered, so that its controller is the
 * only voter from its next start.
 */
async function recovered(): Promise<{ readonly stores: readonly MemoryRaftStore[]; readonly before: MetadataImage }> {
  const hub = new Hub()
  const stores = THREE.map(() => new MemoryRaftStore())
  const logs = await Promise.all(stores.map((store, at) => start(hub, at + 1, { store, firstVoters: THREE })))
  const controllers = logs.map(controllerOf)
  const active = controllers[logs.indexOf(await activeOf(logs))] as Controller
  for (const { nodeId } of THREE) {
    const { nodeEpoch } = await active.registerNode(requestOf(nodeId))
    await active.heartbeat({ clusterId: '', nodeId, nodeEpoch, metadataVersion: nodeEpoch, wantFence: false, wantShutdown: false })
  }
  const topic = { name: 'orders', partitions: 2, replicas: 3, configs: {} }
  await active.createTopics({ topics: [topic], validateOnly: false })
  const { version } = active.image
  await Promise.all(controllers.map(({ view }) => view.waitForVersion(version - 1, { timeoutMs: 10_000 })))
  await Promise.all(controllers.map((controller) => controller.close()))
  const store = stores[0] as MemoryRaftStore
  const quorum = await storedIn(store)
  await recoverQuorum(store, await store.load(), quorum, voter(1))
  return { stores, before: quorum.image }
}

it('gives everything to the survivor, with every counter far ahead of any value the lost controllers may have reached', async () => {
  const { stores, before } = await recovered()
  const { voters, learners, image } = await storedIn(stores[0] as MemoryRaftStore)
  expect({ voters, learners }).toEqual({ voters: [voter(1)], learners: [] })
  expect(image.version).toBeGreaterThan(before.version + AHEAD)
  expect(image.clusterId).toBe(before.clusterId)
  const states = ({ nodes }: MetadataImage) => [...nodes.values()].map(({ nodeId, nodeEpoch, fenced }) => ({ nodeId, nodeEpoch, fenced }))
  expect(states(image)).toEqual(states(before).map((node) => ({ ...node, fenced: node.nodeId !== 1 })))
  expect(image.nextProducerId).toBeGreaterThan(before.nextProducerId + AHEAD)
  const topic = before.topics.get('orders')
  expect(image.topics.get('orders')).toEqual({ ...topic, partitions: expect.anything() })
  for (const [number, partition] of (topic?.partitions ?? []).entries()) {
    const after = image.topics.get('orders')?.partitions[number]
    // The other replicas stay eligible to lead, because they have all committed records if they return with their disks.
    expect(after).toMatchObject({ replicas: partition.replicas, leader: 1, isr: [1], elr: partition.replicas.filter((id) => id !== 1) })
    expect(after?.leaderEpoch).toBeGreaterThanOrEqual(partition.leaderEpoch + AHEAD)
    expect(after?.partitionEpoch).toBeGreaterThan(partition.partitionEpoch + AHEAD)
  }
})

it('permanently rejects the lost controllers, even two at once, and admits them as new members', async () => {
  const { stores } = await recovered()
  const hub = new Hub()
  const log = await start(hub, 1, { store: stores[0] as MemoryRaftStore })
  const active = controllerOf(await activeOf([log]))
  expect(active.image.topics.has('orders')).toBe(true)
  const old = stores.slice(1)
  const lost = await Promise.all(old.map((store, at) => start(hub, at + 2, { store, firstVoters: THREE })))
  for (const one of lost) expect(await one.failed).toMatchObject({ code: 'QUORUM_REPLACED' })
  await Promise.all(lost.map((one) => one.close()))
  for (const [at, store] of old.entries()) {
    expect(await store.load()).toMatchObject({ generation: 1, snapshot: undefined, entries: [] })
    await expect(start(hub, at + 2, { store, firstVoters: THREE })).rejects.toMatchObject({ code: 'QUORUM_REPLACED' })
  }
  const back = await start(hub, 2, { store: old[0] as MemoryRaftStore, contacts: [voter(1)] })
  const follower = controllerOf(back)
  for (const kind of ['addLearner', 'addVoter'] as const) await log.changeMembers(kind, voter(2))
  await follower.view.waitForVersion(active.image.version - 1, { timeoutMs: 10_000 })
  expect(follower.image.topics.has('orders')).toBe(true)
  expect(log.status.confState.voters).toEqual([1, 2])
  await back.close()
  expect((await (old[0] as MemoryRaftStore).load()).generation).toBe(1)
})

it('is not undone by a lost controller and a reset controller that reach only each other', async () => {
  const { stores } = await recovered()
  const hub = new Hub()
  const [, second, third] = stores as [MemoryRaftStore, MemoryRaftStore, MemoryRaftStore]
  await second.reset(1)
  await start(hub, 2, { store: second, contacts: THREE })
  const old = await start(hub, 3, { store: third, firstVoters: THREE })
  expect(await old.failed).toMatchObject({ code: 'QUORUM_REPLACED' })
})
