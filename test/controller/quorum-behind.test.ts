/** Lagging controllers, and messages from them. */
import { describe, expect, it, onTestFinished } from 'vitest'
import { Controller } from '../../controller/controller.ts'
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import { fetchMetadata } from '../../controller/feed/metadata-feed.ts'
import { snapshotFromBytes } from '../../controller/quorum/quorum-codec.ts'
import { makeMessage, type Message } from '../../controller/raft/messages.ts'
import type { RaftChange } from '../../controller/quorum/raft-store.ts'
import { QuorumSnapshot } from '../../protocol/gen/tidemark/v1/quorum.ts'
import { idOf, partsOf, requestOf } from './fixtures.ts'
import { activeOf, batchOf, followNames, Hub, senderOf, start, voter } from './quorum-fixtures.ts'

/** A store whose writes can be stalled. */
class SlowStore extends MemoryRaftStore {
  #stall: PromiseWithResolvers<void> | undefined

  /** Blocks writes until the returned function is called. */
  stall(): () => void {
    const stall = Promise.withResolvers<void>()
    this.#stall = stall
    return () => stall.resolve()
  }

  override async save(change: RaftChange): Promise<void> {
    await this.#stall?.promise
    await super.save(change)
  }
}

/** Builds a Raft snapshot message for the log index `index`. The snapshot contains `index` topics. */
function snapshotOf(index: number): Message {
  const records = Array.from({ length: index }, (_, at) => batchOf(`t${at}`).records).flat()
  const data = QuorumSnapshot.encode({
    index,
    term: 3,
    voters: [voter(1)],
    learners: [voter(4)],
    metadata: { version: index, records },
  }).finish()
  return makeMessage({ type: 'snapshot', from: 1, to: 4, term: 3, snapshot: snapshotFromBytes(data) })
}

describe('a lagging controller', () => {
  it('installs two snapshots back to back, and ends at the later one', async () => {
    const store = new MemoryRaftStore()
    const log = await start(new Hub(), 4, { store, contacts: [voter(1)] })
    const names = followNames(log)
    for (const index of [5, 8]) log.receiver.receive(snapshotOf(index), senderOf())
    await names.reaches(8)
    expect(names.names).toHaveLength(8)
    await log.close()
    expect((await store.load()).snapshot?.meta.index).toBe(8)
    const again = await start(new Hub(), 4, { store, contacts: [voter(1)] })
    expect(followNames(again).names).toHaveLength(8)
  })

  it('rejects a node permanently only while it still leads, because its successor may have registered the node', async () => {
    const hub = new Hub()
    const three = [voter(1), voter(2), voter(3)]
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    const active = await activeOf(logs)
    const controller = new Controller(active, partsOf())
    const unknown = { clusterId: '', nodeId: 9, nodeEpoch: 7, metadataVersion: 7, wantFence: false, wantShutdown: false }
    await expect(controller.heartbeat(unknown)).rejects.toMatchObject({ code: 'FENCED_NODE_EPOCH' })
    hub.cut.add(logs.indexOf(active) + 1)
    expect(active.leadership.isActive).toBe(true)
    await expect(controller.heartbeat(unknown)).rejects.toMatchObject({ code: 'NOT_CONTROLLER' })
  })

  it('reports immediately that it is no longer active when another controller is elected during a stalled write', async () => {
    const hub = new Hub()
    const three = [voter(1), voter(2), voter(3)]
    const stores = three.map(() => new SlowStore())
    const logs = await Promise.all(stores.map((store, at) => start(hub, at + 1, { store, firstVoters: three })))
    const active = await activeOf(logs)
    const controller = new Controller(active, partsOf())
    await controller.bootstrap()
    const at = logs.indexOf(active)
    const release = stores[at]?.stall() ?? (() => {})
    onTestFinished(release)
    const waiting = controller.registerNode(requestOf(5)).catch((error: unknown) => error)
    hub.cut.add(at + 1)
    const next = await activeOf(logs.filter((log) => log !== active))
    const heard = hub.delivered(at + 1, 'heartbeat')
    hub.cut.clear()
    await heard
    expect([active, next].map(({ leadership }) => leadership.isActive)).toEqual([false, true])
    expect(
      (await fetchMetadata(active, controller.view, { clusterId: '', nodeId: 5, fromOffset: 0, maxWaitMs: 0 }, AbortSignal.abort()))
        .controllerId,
    ).toBe(-1)
    const beat = { clusterId: '', nodeId: 5, nodeEpoch: 2, metadataVersion: 2, wantFence: false, wantShutdown: false }
    await expect(controller.heartbeat(beat)).rejects.toMatchObject({ code: 'NOT_CONTROLLER' })
    release()
    expect(await waiting).toMatchObject({ code: 'NOT_CONTROLLER' })
  })

  it('is no longer active after its disk has failed', async () => {
    const store = new MemoryRaftStore()
    const log = await start(new Hub(), 1, { store, firstVoters: [voter(1)] })
    await activeOf([log])
    store.save = () => Promise.reject(new Error('input/output error'))
    await expect(log.propose(batchOf('a'))).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
    expect(log.leadership.isActive).toBe(false)
  })

  it('reports a controller as a voter only while it still leads, and removes one with only a bare majority up', async () => {
    const hub = new Hub()
    const three = [voter(1), voter(2), voter(3)]
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    const active = await activeOf(logs)
    const controller = new Controller(active, partsOf())
    const id = logs.indexOf(active) + 1
    const [lost, left] = [1, 2, 3].filter((other) => other !== id) as [number, number]
    hub.cut.add(lost)
    await controller.alterQuorum({ action: 'remove', ...voter(lost) })
    expect(active.status.confState.voters).not.toContain(lost)
    hub.cut.add(left)
    expect(active.leadership.isActive).toBe(true)
    await expect(controller.alterQuorum({ action: 'add', ...voter(left) })).rejects.toMatchObject({ code: 'NOT_CONTROLLER' })
  })

  it('does not stop a controller that rejoined with a new disk, although it still expects the old disk', async () => {
    const hub = new Hub()
    const three = [voter(1), voter(2), voter(3)]
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    logs.forEach(followNames)
    const active = await activeOf(logs)
    const replacedId = logs[0] === active ? 2 : 1
    await logs[replacedId - 1]?.close()
    await active.changeMembers('remove', voter(replacedId))
    const store = new MemoryRaftStore()
    const disk = { store, directoryId: idOf(9) }
    const replaced = await start(hub, replacedId, { ...disk, contacts: three })
    for (const kind of ['addLearner', 'addVoter'] as const) await active.changeMembers(kind, voter(replacedId, idOf(9)))
    await active.propose(batchOf('a'))
    await followNames(replaced).reaches(1)
    await replaced.close()
    // The replaced controller restarts with the same list of initial voters as the other controllers.
    const again = await start(hub, replacedId, { ...disk, firstVoters: three })
    const names = followNames(again)
    const { directoryId } = voter(3)
    again.receiver.receive(
      makeMessage({ type: 'preVote', from: 3, to: replacedId, term: 1 }),
      senderOf({ directoryId, toDirectoryId: voter(replacedId).directoryId }),
    )
    await active.propose(batchOf('b'))
    await names.reaches(2)
  })
})
