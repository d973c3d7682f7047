/** Conformance suite for `RaftStore`. Runs against the on-disk and the in-memory store. */
import { describe, expect, it } from 'vitest'
import { snapshotFromBytes } from '../../controller/quorum/quorum-codec.ts'
import type { Entry, HardState, Snapshot } from '../../controller/raft/messages.ts'
import type { RaftState, RaftStore } from '../../controller/quorum/raft-store.ts'
import { QuorumSnapshot } from '../../protocol/gen/tidemark/v1/quorum.ts'

export function entryOf(index: number, term: number, text = `entry ${index}`): Entry {
  return { index, term, type: 'normal', data: Buffer.from(text) }
}

export function snapshotOf(index: number, term: number): Snapshot {
  const voter = { nodeId: 1, directoryId: '', host: 'node1', port: 1 }
  const metadata = { version: index, records: [] }
  return snapshotFromBytes(QuorumSnapshot.encode({ index, term, voters: [voter], learners: [], metadata }).finish())
}

/** Formats entries for comparison as `index:term:data`. */
export function textsOf(entries: readonly Entry[]): string[] {
  return entries.map(
    (entry) => `${entry.index}:${entry.term}:${entry.type === 'normal' ? Buffer.from(entry.data).toString() : entry.change.type}`,
  )
}

export function stateOf(term: number, vote = 0, commit = 0): HardState {
  return { term, vote, commit }
}

/**
 * Defines the conformance tests for one implementation of `RaftStore`. `create` returns a function that opens the same, initially empty
 * store on every call.
 */
export function describeRaftStore(name: string, create: () => Promise<() => Promise<RaftStore>>): void {
  async function reload(open: () => Promise<RaftStore>): Promise<RaftState> {
    const store = await open()
    const state = await store.load()
    await store.close()
    return state
  }

  describe(`${name} as RaftStore`, () => {
    it('is empty when new', async () => {
      const { hardState, snapshot, entries, compacted } = await reload(await create())
      expect({ hardState, snapshot, entries, compacted }).toEqual({
        hardState: stateOf(0),
        snapshot: undefined,
        entries: [],
        compacted: { index: 0, term: 0 },
      })
    })

    it('returns the last saved state after it is reopened', async () => {
      const open = await create()
      const store = await open()
      await store.load()
      await store.save({ hardState: stateOf(1, 2), entries: [entryOf(1, 1), entryOf(2, 1)] })
      await store.save({ hardState: stateOf(3, 1, 2), entries: [entryOf(3, 3)] })
      await store.close()
      const { hardState, entries } = await reload(open)
      expect(hardState).toEqual(stateOf(3, 1, 2))
      expect(textsOf(entries)).toEqual(['1:1:entry 1', '2:1:entry 2', '3:3:entry 3'])
    })

    it('overwrites existing entries from the first new index onwards', async () => {
      const open = await create()
      const store = await open()
      await store.load()
      await store.save({ hardState: stateOf(1), entries: [1, 2, 3, 4, 5].map((index) => entryOf(index, 1)) })
      await store.save({ hardState: stateOf(2), entries: [entryOf(3, 2, 'other')] })
      await store.close()
      expect(textsOf((await reload(open)).entries)).toEqual(['1:1:entry 1', '2:1:entry 2', '3:2:other'])
      const again = await open()
      await again.load()
      await again.save({ hardState: stateOf(2), entries: [entryOf(4, 2)] })
      await again.close()
      expect(textsOf((await reload(open)).entries).at(-1)).toBe('4:2:entry 4')
    })

    it('keeps more than sixteen entries in order, including empty entries, large entries and membership changes', async () => {
      const open = await create()
      const store = await open()
      await store.load()
      const entries: Entry[] = Array.from({ length: 300 }, (_, at) => entryOf(at + 1, 1, at === 7 ? '' : `n${at}`))
      entries.push({ index: 301, term: 1, type: 'normal', data: Buffer.alloc(1024 * 1024, 7) })
      entries.push({ index: 302, term: 1, type: 'confChange', change: { type: 'addLearner', nodeId: 4, context: Buffer.from([8, 4]) } })
      await store.save({ hardState: stateOf(1), entries })
      await store.close()
      expect(textsOf((await reload(open)).entries)).toEqual(textsOf(entries))
    })

    it('compacts after a local snapshot and accepts further entries', async () => {
      const open = await create()
      const store = await open()
      await store.load()
      await store.save({ hardState: stateOf(1), entries: [1, 2, 3, 4, 5].map((index) => entryOf(index, 1)) })
      await store.saveSnapshot(snapshotOf(4, 1), { compactTo: 2, isForeign: false })
      await store.save({ hardState: stateOf(1), entries: [entryOf(6, 1)] })
      await store.close()
      const { snapshot, entries, compacted } = await reload(open)
      expect(snapshot?.meta.index).toBe(4)
      expect(compacted).toEqual({ index: 2, term: 1 })
      expect(textsOf(entries)).toEqual(['3:1:entry 3', '4:1:entry 4', '5:1:entry 5', '6:1:entry 6'])
    })

    it('replaces its log with a snapshot from another node', async () => {
      const open = await create()
      const store = await open()
      await store.load()
      await store.save({ hardState: stateOf(1), entries: [entryOf(1, 1), entryOf(2, 1)] })
      await store.saveSnapshot(snapshotOf(9, 3), { compactTo: 9, isForeign: true })
      await store.save({ hardState: stateOf(3), entries: [entryOf(10, 3)] })
      await store.close()
      const { snapshot, entries, compacted } = await reload(open)
      expect(snapshot?.meta).toEqual({ index: 9, term: 3, confState: { voters: [1], learners: [] } })
      expect(compacted).toEqual({ index: 9, term: 3 })
      expect(textsOf(entries)).toEqual(['10:3:entry 10'])
    })

    it('is empty after a reset, except for the generation', async () => {
      const open = await create()
      const store = await open()
      await store.load()
      await store.save({ hardState: stateOf(4, 1), entries: [entryOf(1, 1), entryOf(2, 1)] })
      await store.saveSnapshot(snapshotOf(2, 1), { compactTo: 1, isForeign: false })
      await store.reset(3)
      const nothing = { hardState: stateOf(0), snapshot: undefined, entries: [], compacted: { index: 0, term: 0 }, generation: 3 }
      expect(await store.load()).toEqual(nothing)
      await store.save({ hardState: stateOf(1), entries: [entryOf(1, 1, 'anew')] })
      await store.close()
      const { entries, generation } = await reload(open)
      expect([...textsOf(entries), generation]).toEqual(['1:1:anew', 3])
    })
  })
}
