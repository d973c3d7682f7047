/** How the leader of a partition computes the high watermark and the ISR. */
import { fc } from '../../../support/properties.ts'
import { describe, expect, it } from 'vitest'
import { LeaderState } from '../../../../broker/partitions/replication/leader-state.ts'
import type { PartitionMetadata } from '../../../../controller/metadata/image.ts'

const LAG_MAX_MS = 1000

function metadataOf(changes: Partial<PartitionMetadata> = {}): PartitionMetadata {
  return {
    replicas: [1, 2, 3],
    isr: [1, 2, 3],
    leader: 1,
    leaderEpoch: 5,
    partitionEpoch: 9,
    elr: [],
    addingReplicas: [],
    removingReplicas: [],
    lastKnownLeader: -1,
    changedVersion: 1,
    ...changes,
  }
}

class Rig {
  nowMs = 0
  /** The current node epoch of each node. A node without an entry is not allowed in the ISR. */
  readonly runs = new Map([
    [2, 20],
    [3, 30],
  ])
  /** Nodes whose disk is full. */
  readonly full = new Set<number>()
  readonly degraded = new Set<number>()
  readonly leader: LeaderState
  end: number

  constructor(metadata: PartitionMetadata, epochStartOffset = 0) {
    this.end = epochStartOffset
    this.leader = new LeaderState(1, metadata, epochStartOffset, {
      clock: { monotonic: () => this.nowMs },
      replicaLagMaxMs: LAG_MAX_MS,
      isEligible: (nodeId, nodeEpoch) => this.runs.get(nodeId) === nodeEpoch,
      hasRoom: (nodeId) => !this.full.has(nodeId),
      isDegraded: (nodeId) => this.degraded.has(nodeId),
    })
  }

  fetch(nodeId: number, fetchOffset: number, flushedOffset = fetchOffset, nodeEpoch = nodeId * 10, logStartOffset = 0): void {
    this.leader.fetched({ nodeId, nodeEpoch, fetchOffset, flushedOffset, logStartOffset }, this.end, true)
  }

  committable(minIsr = 2): number | undefined {
    return this.leader.committable(this.end, minIsr, true)
  }

  wantedIsr(highWatermark = 0): number[] | undefined {
    return this.leader.propose(highWatermark, this.end, true)?.isr.map(({ nodeId }) => nodeId)
  }
}

describe('the high watermark of a leader', () => {
  it('is the minimum flushed offset of the ISR, including the leader', () => {
    const rig = new Rig(metadataOf())
    rig.end = 100
    rig.fetch(2, 90, 80)
    expect(rig.committable()).toBe(0)
    rig.fetch(3, 100, 95)
    expect(rig.committable()).toBe(80)
    rig.fetch(2, 100, 100)
    expect(rig.committable()).toBe(95)
    expect(rig.leader.committable(70, 2, true)).toBe(70)
    expect(rig.leader.committable(100, 2, false)).toBe(100)
  })

  it('does not wait for a degraded replica, which joins only an ISR that is below the minimum', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }))
    rig.degraded.add(3)
    rig.fetch(3, 0)
    rig.end = 100
    rig.fetch(2, 100)
    expect(rig.committable()).toBe(100)
    rig.fetch(3, 100)
    expect(rig.wantedIsr(100)).toBeUndefined()
    expect(rig.committable(3)).toBeUndefined()
    expect(rig.wantedIsr(100)).toEqual([1, 2, 3])
  })

  it('does not advance while the ISR is below the minimum', () => {
    const rig = new Rig(metadataOf({ isr: [1] }))
    rig.end = 10
    expect(rig.committable(2)).toBeUndefined()
    expect(rig.committable(1)).toBe(10)
  })

  it('waits for a proposed ISR member until the controller has definitely rejected it', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }))
    rig.end = 10
    rig.fetch(2, 10)
    rig.fetch(3, 10)
    const proposal = rig.leader.propose(10, rig.end, true)
    expect(proposal?.isr).toEqual([
      { nodeId: 1, nodeEpoch: 0 },
      { nodeId: 2, nodeEpoch: 0 },
      { nodeId: 3, nodeEpoch: 30 },
    ])
    rig.end = 20
    rig.fetch(2, 20)
    rig.nowMs += 10 * LAG_MAX_MS
    expect(rig.committable()).toBe(10)
    rig.leader.refused(proposal as NonNullable<typeof proposal>)
    expect(rig.committable()).toBe(20)
  })

  it('waits for every replica that the controller added, even if the proposal differed', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }))
    rig.end = 10
    rig.fetch(2, 10)
    rig.leader.update({ replicas: [1, 2, 3], isr: [1, 2, 3], elr: [], partitionEpoch: 10 })
    expect(rig.committable()).toBe(0)
    rig.leader.update({ replicas: [1, 2, 3], isr: [1, 2], elr: [], partitionEpoch: 9 })
    expect(rig.leader.isr).toEqual([1, 2, 3])
  })

  it('waits for a replica that is caught up but not in the ISR yet', () => {
    const rig = new Rig(metadataOf({ replicas: [1, 2], isr: [1] }))
    rig.end = 10
    rig.fetch(2, 10, 10)
    rig.end = 20
    rig.nowMs += 500
    expect(rig.committable(1)).toBe(10)
    // The leader stops waiting for the replica once it has not fetched for over 500 ms, which is much less than the ISR lag limit.
    rig.nowMs += 1
    expect(rig.committable(1)).toBe(20)
  })

  it('does not wait for a caught-up replica that is not allowed in the ISR, or for one that never caught up', () => {
    const rig = new Rig(metadataOf({ isr: [1] }))
    rig.end = 10
    rig.fetch(2, 10, 10, 19)
    rig.fetch(3, 4)
    rig.end = 20
    expect(rig.committable(1)).toBe(20)
  })

  it('ignores replica progress from before this epoch or from a discarded node epoch', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }), 50)
    expect(rig.committable()).toBe(0)
    rig.fetch(2, 50)
    expect(rig.committable()).toBe(50)
    rig.leader.update({ replicas: [1, 3], isr: [1], elr: [], partitionEpoch: 10 })
    rig.leader.update({ replicas: [1, 2, 3], isr: [1, 2], elr: [], partitionEpoch: 11 })
    expect(rig.committable()).toBe(0)
  })
})

describe('deleted records', () => {
  it('are permanently gone once no in-sync replica has them', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }))
    expect(rig.leader.deletedBelow(7)).toBe(0)
    rig.fetch(2, 10, 10, 20, 5)
    expect(rig.leader.deletedBelow(7)).toBe(5)
    rig.fetch(2, 10, 10, 20, 9)
    expect(rig.leader.deletedBelow(7)).toBe(7)
    // Replica 3 still has the records but does not count: it is not in the ISR, so it cannot lead before it has caught up.
    rig.fetch(3, 0)
    expect(rig.leader.deletedBelow(7)).toBe(7)
  })
})

describe('an eligible replica', () => {
  const lacks = (rig: Rig, flushedOffset: number, nodeEpoch = 20): boolean =>
    rig.leader.lacksCommitted({ nodeId: 2, nodeEpoch, fetchOffset: flushedOffset, flushedOffset, logStartOffset: 0 }, 40, true)

  it('is reported as incomplete if it lacks committed records, unlike a replica that is not eligible', () => {
    const eligible = new Rig(metadataOf({ isr: [1], elr: [2] }), 40)
    expect([lacks(eligible, 39), lacks(eligible, 40)]).toEqual([true, false])
    expect(lacks(new Rig(metadataOf({ isr: [1, 3] }), 40), 39)).toBe(false)
  })

  it('is evaluated by its current state and by all its reports since it started', () => {
    const rig = new Rig(metadataOf({ isr: [1], elr: [2] }), 40)
    rig.fetch(2, 40)
    expect([lacks(rig, 39), lacks(rig, 39, 21)]).toEqual([false, true])
    rig.leader.update({ replicas: [1, 2, 3], isr: [1, 3], elr: [], partitionEpoch: 10 })
    expect(lacks(rig, 39, 21)).toBe(false)
  })
})

describe('the in-sync replicas', () => {
  it('admit only a replica that also has all records from before this epoch', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }), 50)
    rig.fetch(3, 49)
    expect(rig.wantedIsr(10)).toBeUndefined()
    rig.fetch(3, 50, 49)
    expect(rig.wantedIsr(10)).toBeUndefined()
    rig.fetch(3, 50, 50)
    expect(rig.wantedIsr(60)).toBeUndefined()
    expect(rig.wantedIsr(50)).toEqual([1, 2, 3])
  })

  it('readmit only a replica that has all records from before this epoch, even if it was in sync when the epoch began', () => {
    const rig = new Rig(metadataOf(), 50)
    rig.fetch(2, 50)
    rig.fetch(3, 49)
    // The node was fenced briefly, without restarting.
    rig.leader.update({ replicas: [1, 2, 3], isr: [1, 2], elr: [], partitionEpoch: 10 })
    rig.fetch(3, 49)
    expect(rig.wantedIsr(10)).toBeUndefined()
    rig.fetch(3, 50)
    expect(rig.wantedIsr(10)).toEqual([1, 2, 3])
  })

  it('admit only the current incarnation of a node that is allowed in the ISR', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }))
    rig.fetch(3, 0, 0, 29)
    expect(rig.wantedIsr()).toBeUndefined()
    rig.runs.delete(3)
    rig.fetch(3, 0)
    expect(rig.wantedIsr()).toBeUndefined()
    rig.runs.set(3, 30)
    expect(rig.wantedIsr()).toEqual([1, 2, 3])
  })

  it('drop a replica that has lagged for too long, and one that never fetched', () => {
    const rig = new Rig(metadataOf())
    rig.end = 10
    rig.fetch(2, 10)
    rig.nowMs = LAG_MAX_MS
    rig.fetch(2, 10)
    rig.fetch(3, 9)
    expect(rig.wantedIsr()).toBeUndefined()
    rig.nowMs = LAG_MAX_MS + 1
    expect(rig.wantedIsr()).toEqual([1, 2])
  })

  it('do not readmit a replica that was dropped for not fetching, although the high watermark has not moved', () => {
    const rig = new Rig(metadataOf())
    rig.end = 10
    rig.fetch(2, 10)
    rig.fetch(3, 10)
    rig.end = 20
    rig.nowMs = LAG_MAX_MS + 1
    expect(rig.wantedIsr(10)).toEqual([1])
    rig.leader.update({ replicas: [1, 2, 3], isr: [1], elr: [], partitionEpoch: 10 })
    expect(rig.wantedIsr(10)).toBeUndefined()
    rig.fetch(3, 20)
    expect(rig.wantedIsr(10)).toEqual([1, 3])
  })

  it('keep a caught-up replica, however long the partition is idle', () => {
    const rig = new Rig(metadataOf({ replicas: [1, 2], isr: [1, 2] }))
    rig.end = 10
    rig.fetch(2, 10)
    rig.nowMs = 10 * LAG_MAX_MS
    expect(rig.wantedIsr()).toBeUndefined()
    rig.end = 11
    expect(rig.wantedIsr()).toEqual([1])
  })

  it('E04 drop a replica whose disk hangs although it fetches', () => {
    const rig = new Rig(metadataOf({ replicas: [1, 2], isr: [1, 2] }))
    for (let ms = 0; ms <= LAG_MAX_MS + 100; ms += 50) {
      rig.nowMs = ms
      rig.end += 10
      rig.fetch(2, rig.end, 5)
    }
    expect(rig.wantedIsr()).toEqual([1])
  })

  it('E01 drop a replica with a full disk as soon as it falls behind, and not before', () => {
    const rig = new Rig(metadataOf())
    for (const nodeId of [2, 3]) rig.fetch(nodeId, 0)
    rig.full.add(3)
    expect(rig.wantedIsr()).toBeUndefined()
    rig.end = 1
    rig.fetch(2, 1)
    expect(rig.wantedIsr()).toEqual([1, 2])
  })

  it('keep a replica that constantly trails a busy leader slightly', () => {
    const rig = new Rig(metadataOf({ replicas: [1, 2], isr: [1, 2] }))
    const ends: number[] = []
    for (let ms = 0; ms <= 10 * LAG_MAX_MS; ms += 10) {
      rig.nowMs = ms
      rig.end += 10
      ends.push(rig.end)
      // The follower has flushed what the leader had five fetches ago.
      rig.fetch(2, ends.at(-2) ?? 0, ends.at(-6) ?? 0)
      expect(rig.wantedIsr()).toBeUndefined()
    }
  })

  it('have one pending proposal at a time, with a backoff after a rejection', () => {
    const rig = new Rig(metadataOf({ isr: [1, 2] }))
    rig.fetch(3, 0)
    const first = rig.leader.propose(0, rig.end, true)
    expect(first).toMatchObject({ leaderEpoch: 5, partitionEpoch: 9 })
    expect(rig.wantedIsr()).toBeUndefined()
    rig.leader.refused(first as NonNullable<typeof first>)
    expect(rig.wantedIsr()).toBeUndefined()
    rig.nowMs += 200
    expect(rig.wantedIsr()).toEqual([1, 2, 3])
  })
})

describe('under random replica and controller behaviour', () => {
  it('a record is committed only if every member of the maximal ISR has reported it in this epoch', async () => {
    const step = fc.oneof(
      {
        weight: 5,
        arbitrary: fc.record({
          kind: fc.constant('fetch' as const),
          node: fc.constantFrom(2, 3),
          part: fc.double({ min: 0, max: 1, noNaN: true }),
        }),
      },
      { weight: 3, arbitrary: fc.record({ kind: fc.constant('append' as const), count: fc.integer({ min: 1, max: 9 }) }) },
      { weight: 1, arbitrary: fc.record({ kind: fc.constant('time' as const), ms: fc.integer({ min: 1, max: 2 * LAG_MAX_MS }) }) },
      {
        weight: 2,
        arbitrary: fc.record({ kind: fc.constantFrom('propose' as const, 'refuse' as const, 'accept' as const, 'fence' as const) }),
      },
    )
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 80 }), (steps) => {
        const rig = new Rig(metadataOf())
        const flushed = new Map<number, number>()
        let proposal: ReturnType<LeaderState['propose']>
        let partitionEpoch = 9
        let highWatermark = 0
        for (const one of steps) {
          if (one.kind === 'append') rig.end += one.count
          else if (one.kind === 'time') rig.nowMs += one.ms
          else if (one.kind === 'fetch') {
            const before = flushed.get(one.node) ?? 0
            const offset = before + Math.floor(one.part * (rig.end - before))
            flushed.set(one.node, offset)
            rig.fetch(one.node, offset)
          } else if (one.kind === 'propose') proposal = rig.leader.propose(highWatermark, rig.end, true) ?? proposal
          else if (one.kind === 'refuse' && proposal !== undefined) rig.leader.refused(proposal)
          else if (one.kind === 'accept' && proposal?.partitionEpoch === partitionEpoch)
            rig.leader.update({
              replicas: [1, 2, 3],
              isr: proposal.isr.map(({ nodeId }) => nodeId),
              elr: [],
              partitionEpoch: ++partitionEpoch,
            })
          else if (one.kind === 'fence') rig.leader.update({ replicas: [1, 2, 3], isr: [1, 2], elr: [], partitionEpoch: ++partitionEpoch })
          const offset = rig.committable(2)
          if (offset === undefined || offset <= highWatermark) continue
          highWatermark = offset
          expect(rig.leader.isr.length).toBeGreaterThanOrEqual(2)
          for (const nodeId of rig.leader.isr) if (nodeId !== 1) expect(flushed.get(nodeId) ?? 0).toBeGreaterThanOrEqual(highWatermark)
        }
      }),
      { numRuns: 500 },
    )
  })
})
