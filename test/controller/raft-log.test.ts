import { describe, expect, it } from 'vitest'
import { MemoryRaftStore } from '../../controller/quorum/memory-raft-store.ts'
import { SNAPSHOT_EVERY, SNAPSHOT_EVERY_BYTES } from '../../controller/quorum/raft-snapshots.ts'
import type { RaftLog } from '../../controller/quorum/raft-log.ts'
import { idOf } from './fixtures.ts'
import { activeOf, batchOf, followNames, Hub, start, voter } from './quorum-fixtures.ts'

describe('a quorum of one', () => {
  it('leads immediately and commits in proposal order', async () => {
    const log = await start(new Hub(), 1, { firstVoters: [voter(1)] })
    const names = followNames(log)
    await activeOf([log])
    expect(await Promise.all(['a', 'b', 'c'].map((name) => log.propose(batchOf(name))))).toEqual([0, 1, 2])
    expect(names.names).toEqual(['a', 'b', 'c'])
    await log.readBarrier()
  })

  it('recovers its state after a restart, from a snapshot and the entries after it', async () => {
    const store = new MemoryRaftStore()
    const log = await start(new Hub(), 1, { store, firstVoters: [voter(1)] })
    followNames(log)
    await activeOf([log])
    const wanted = Array.from({ length: SNAPSHOT_EVERY + 20 }, (_, at) => `n${at}`)
    for (const half of [wanted.slice(0, 500), wanted.slice(500, 1000)]) await Promise.all(half.map((name) => log.propose(batchOf(name))))
    for (let at = 1000; at < wanted.length; at += 1000)
      await Promise.all(wanted.slice(at, at + 1000).map((name) => log.propose(batchOf(name))))
    await log.close()
    expect((await store.load()).snapshot?.meta.index).toBeGreaterThan(SNAPSHOT_EVERY)
    const again = await start(new Hub(), 1, { store, firstVoters: [voter(1)] })
    const names = followNames(again)
    await activeOf([again])
    expect(names.names).toEqual(wanted)
    expect(await again.propose(batchOf('more'))).toBe(wanted.length)
  })
})

describe('a controller without a free file descriptor', () => {
  it('E03 keeps running, and takes its snapshot later', async () => {
    const store = new MemoryRaftStore()
    const save = store.saveSnapshot.bind(store)
    let failureCount = 0
    const log = await start(new Hub(), 1, { store, firstVoters: [voter(1)], snapshotEvery: 5 })
    followNames(log)
    await activeOf([log])
    store.saveSnapshot = (...change) => {
      if (failureCount === 2) return save(...change)
      failureCount++
      return Promise.reject(Object.assign(new Error('too many open files'), { code: 'EMFILE' }))
    }
    const before = (await store.load()).snapshot?.meta.index ?? 0
    const wanted = Array.from({ length: 40 }, (_, at) => `n${at}`)
    for (const name of wanted) await log.propose(batchOf(name))
    expect(failureCount).toBe(2)
    expect((await store.load()).snapshot?.meta.index).toBeGreaterThan(before)
    await log.close()
    const again = await start(new Hub(), 1, { store, firstVoters: [voter(1)] })
    const names = followNames(again)
    await activeOf([again])
    expect(names.names).toEqual(wanted)
  })
})

describe('a log of large batches', () => {
  it('is compacted into a snapshot at a byte threshold, and retains few bytes', async () => {
    const store = new MemoryRaftStore()
    const log = await start(new Hub(), 1, { store, firstVoters: [voter(1)] })
    followNames(log)
    await activeOf([log])
    for (let at = 0; at < 40; at++) await log.propose(batchOf(`${at}`.padEnd(SNAPSHOT_EVERY_BYTES / 20, 'x')))
    const { snapshot, entries } = await store.load()
    expect(snapshot?.meta.index).toBeGreaterThan(20)
    expect(entries.length).toBeLessThan(35)
  })
})

describe('a quorum of three', () => {
  const three = [voter(1), voter(2), voter(3)]

  it('elects a leader, which commits, and the others follow', async () => {
    const hub = new Hub()
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    const followers = logs.map(followNames)
    const active = await activeOf(logs)
    await active.propose(batchOf('a'))
    await Promise.all(followers.map((names) => names.reaches(1)))
    for (const log of logs.filter((other) => other !== active))
      await expect(log.propose(batchOf('b'))).rejects.toMatchObject({ code: 'NOT_CONTROLLER', outcome: 'failed' })
  })

  it('reports the current address of its leader, not the address it joined with', async () => {
    const hub = new Hub()
    const addressOf = (nodeId: number) => ({ host: 'moved', port: nodeId })
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three, addressOf })))
    const nodeId = logs.indexOf(await activeOf(logs)) + 1
    await expect.poll(() => logs.map(({ leadership }) => leadership.leaderId)).toEqual([nodeId, nodeId, nodeId])
    expect(logs[nodeId % 3]?.notController().leader).toMatchObject({ nodeId, host: 'moved', port: nodeId })
  })

  it('starts when all initial voters are present, with the directories they last reported', async () => {
    const hub = new Hub()
    const unnamed = [1, 2, 3].map((id) => voter(id, ''))
    const first = await start(hub, 1, { firstVoters: unnamed })
    const replaced = await start(hub, 2, { firstVoters: unnamed })
    await hub.delivered(1, 'preVoteResponse')
    expect(first.status.confState.voters).toEqual([])
    await replaced.close()
    const logs = [
      first,
      await start(hub, 2, { firstVoters: unnamed, directoryId: idOf(9) }),
      await start(hub, 3, { firstVoters: unnamed, directoryId: idOf(10) }),
    ]
    const followers = logs.map(followNames)
    await (await activeOf(logs)).propose(batchOf('a'))
    await Promise.all(followers.map((names) => names.reaches(1)))
    for (const { members } of logs) expect([1, 2, 3].map((id) => members.directoryOf(id))).toEqual([idOf(2001), idOf(9), idOf(10)])
  })

  it('has no leader once the leader has lost its quorum, although no higher term reaches it', async () => {
    const hub = new Hub()
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    logs.forEach(followNames)
    const leader = await activeOf(logs)
    for (const id of [1, 2, 3]) hub.cut.add(id)
    await expect.poll(() => leader.leadership).toMatchObject({ leaderId: -1, isActive: false })
  })

  it('fails over, and the former leader follows when it returns', async () => {
    const hub = new Hub()
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    const followers = logs.map(followNames)
    const first = await activeOf(logs)
    await first.propose(batchOf('a'))
    const cutOff = logs.indexOf(first) + 1
    hub.cut.add(cutOff)
    const lost = first.propose(batchOf('lost'))
    const barrier = first.readBarrier()
    await Promise.all([
      expect(lost).rejects.toMatchObject({ code: 'NOT_CONTROLLER', outcome: 'indeterminate' }),
      expect(barrier).rejects.toMatchObject({ code: 'NOT_CONTROLLER' }),
    ])
    const second = await activeOf(logs.filter((log) => log !== first))
    await second.propose(batchOf('b'))
    await second.readBarrier()
    hub.cut.clear()
    await Promise.all(followers.map((names) => names.reaches(2)))
    expect(followers.map(({ names }) => names)).toEqual([
      ['a', 'b'],
      ['a', 'b'],
      ['a', 'b'],
    ])
  })

  it('adds a fourth member, which starts from a snapshot, and removes its leader', async () => {
    const hub = new Hub()
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    logs.forEach(followNames)
    const active = await activeOf(logs)
    await active.propose(batchOf('a'))
    const joiner = await start(hub, 4, { contacts: three })
    const names = followNames(joiner)
    await active.changeMembers('addLearner', voter(4))
    await names.reaches(1)
    await active.changeMembers('addVoter', voter(4))
    await active.changeMembers('remove', voter(logs.indexOf(active) + 1))
    const rest = [...logs.filter((log) => log !== active), joiner]
    const next = await activeOf(rest)
    expect(next.status.confState.voters).toHaveLength(3)
    await next.propose(batchOf('b'))
    await names.reaches(2)
  })

  it('R-id notifies a voter that lost its disk that it is no longer the same voter', async () => {
    const hub = new Hub()
    const stores = [1, 2, 3].map(() => new MemoryRaftStore())
    const logs = await Promise.all(stores.map((store, at) => start(hub, at + 1, { store, firstVoters: three })))
    logs.forEach(followNames)
    const active = await activeOf(logs)
    await active.propose(batchOf('a'))
    const wipedId = ((logs.indexOf(active) + 1) % 3) + 1
    await logs[wipedId - 1]?.close()
    const wiped = await start(hub, wipedId, { firstVoters: three, directoryId: idOf(9) })
    await active.propose(batchOf('b'))
    expect(await wiped.failed).toMatchObject({ code: 'DATA_DIR_INVALID' })
  })

  it('R-id does not count the vote of a replaced disk, even if the original voter was never seen', async () => {
    const hub = new Hub()
    const unnamed = [1, 2, 3].map((id) => voter(id, ''))
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: unnamed })))
    const followers = logs.map(followNames)
    const leader = await activeOf(logs)
    await leader.propose(batchOf('a'))
    await Promise.all(followers.map((names) => names.reaches(1)))
    const [replacedId, behindId] = [1, 2, 3].filter((id) => logs[id - 1] !== leader) as [number, number]
    hub.cut.add(behindId)
    await leader.propose(batchOf('kept by the two others'))
    // Isolate the leader before closing it, so that its in-flight messages are lost.
    hub.cut.add(logs.indexOf(leader) + 1)
    await Promise.all([leader.close(), logs[replacedId - 1]?.close()])
    hub.cut.delete(behindId)
    const blank = await start(hub, replacedId, { firstVoters: unnamed, directoryId: idOf(9) })
    const behind = logs[behindId - 1] as RaftLog
    const outcome = await Promise.race([blank.failed, activeOf([behind, blank]).then(() => 'a leader that lacks what was agreed on')])
    expect(outcome).toMatchObject({ code: 'DATA_DIR_INVALID' })
  })

  it('R-id gives a removed voter that returns with an empty disk no vote until it is added again', async () => {
    const hub = new Hub()
    const logs = await Promise.all([1, 2, 3].map((id) => start(hub, id, { firstVoters: three })))
    logs.forEach(followNames)
    const active = await activeOf(logs)
    await active.propose(batchOf('a'))
    const [blankId, otherId] = [1, 2, 3].filter((id) => logs[id - 1] !== active) as [number, number]
    await logs[blankId - 1]?.close()
    await active.changeMembers('remove', voter(blankId))
    const blank = await start(hub, blankId, { contacts: three, directoryId: idOf(9) })
    const names = followNames(blank)
    // Isolate the other voter, which leaves the leader alone. With its old identity, the wiped controller would give the leader a majority.
    hub.cut.add(otherId)
    await expect(active.propose(batchOf('lost'))).rejects.toMatchObject({ code: 'NOT_CONTROLLER', outcome: 'indeterminate' })
    hub.cut.clear()
    const next = await activeOf(logs.filter((_, at) => at !== blankId - 1))
    for (const kind of ['addLearner', 'addVoter'] as const) await next.changeMembers(kind, voter(blankId, idOf(9)))
    hub.cut.add(next === active ? otherId : logs.indexOf(active) + 1)
    await next.propose(batchOf('b'))
    // The entry `lost` had an indeterminate outcome and may have been committed after all, so read until `b` arrives.
    for (let count = 2; names.names.at(-1) !== 'b'; count++) await names.reaches(count)
  })
})
