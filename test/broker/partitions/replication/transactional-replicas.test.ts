/** Replicas of a compacted topic agree on the outcome of every transaction, although the leader may remove a marker before a follower has it. */
import { describe, expect, it } from 'vitest'
import type { Partition } from '../../../../broker/partitions/partition.ts'
import { committedRecords, batchFrom, kafkaCommittedRecords } from '../../../log/transaction-support.ts'
import { ReplicaCluster } from './replica-cluster.ts'

type Node = ReplicaCluster['nodes'][number]

const TOMBSTONES_MS = 1000
const SETTINGS = {
  'cleanup.policy': 'compact',
  'segment.ms': '1s',
  'delete.retention.ms': `${TOMBSTONES_MS}`,
  'min.cleanable.dirty.ratio': '0',
  'min.insync.replicas': '2',
}

/** Three replicas. `lagging` is the follower that the tests take down. */
class Replicas {
  readonly cluster = new ReplicaCluster(1)
  lagging!: Node
  #epoch = 0
  #sequence = 0

  async start(): Promise<this> {
    this.cluster.compactionCheckMs = 250
    await this.cluster.begin(SETTINGS)
    this.lagging = this.cluster.nodes.find(({ nodeId }) => nodeId !== this.cluster.state.leader) as Node
    return this
  }

  get leader(): Partition {
    return this.cluster.nodes[this.cluster.state.leader - 1]?.partition as Partition
  }

  /** Appends one batch, to the open transaction unless `isTransactional` is false. A text is `key=value`, or a key for a tombstone. */
  write(texts: readonly string[], isTransactional = true): void {
    const records = texts.map((text) => [text.split('=')[0] ?? '', text.split('=')[1] ?? null] as const)
    const stamp = isTransactional ? { id: 1, epoch: this.#epoch, baseSequence: this.#sequence, isTransactional } : undefined
    this.leader.append(batchFrom(stamp, records, this.cluster.time.now()))
    if (isTransactional) this.#sequence += records.length
  }

  end(committed: boolean): void {
    this.leader.appendMarker({ producerId: 1, epoch: ++this.#epoch, number: 0, committed })
    this.#sequence = 0
  }

  async pass(ms: number): Promise<void> {
    for (let passed = 0; passed < ms; passed += 100) {
      await this.cluster.time.advance(100)
      this.cluster.deliverAll()
    }
  }

  /** Crashes the lagging follower once it has everything. */
  async takeDown(): Promise<void> {
    await this.pass(200)
    expect(this.lagging.partition?.log.flushedOffset).toBe(this.leader.log.logEndOffset)
    this.cluster.crash(this.lagging)
    this.cluster.fence(this.lagging)
    this.cluster.deliverAll()
  }

  /** Checks that every replica is in sync, has nothing open, and gives these values to the keys. */
  async expectState(state: Record<string, string>): Promise<void> {
    await this.pass(1500)
    expect(this.cluster.state.isr).toHaveLength(3)
    for (const { partition, nodeId } of this.cluster.nodes) {
      const { log, stableOffset } = partition as Partition
      expect(stableOffset).toBe(this.leader.log.logEndOffset)
      for (const read of [committedRecords, kafkaCommittedRecords]) {
        const latest = new Map((await this.cluster.run(read(log))).map(({ key, value }) => [key, value]))
        expect(Object.fromEntries([...latest].filter(([, value]) => value !== null)), `node ${nodeId}`).toEqual(state)
      }
    }
    expect(this.cluster.errors).toEqual([])
  }
}

describe('a follower that was down with an open transaction', () => {
  it.each([
    ['an aborted', false, { a: 'before', c: 'next' }],
    ['a committed', true, { a: 'first', b: 'first', c: 'next' }],
  ])('applies the outcome of %s transaction whose marker was compacted away', async (_outcome, committed, state) => {
    const replicas = await new Replicas().start()
    replicas.write(['a=before'], false)
    replicas.write(['a=first', 'b=first'])
    await replicas.takeDown()
    replicas.end(committed)
    // The marker of the producer's next transaction has the opposite outcome, and must not end the first one.
    replicas.write(['d=opposite', 'd'])
    replicas.end(!committed)
    replicas.write(['c=next'], false)
    await replicas.pass(2000)
    expect(replicas.leader.log.compactor.sparseBelow).toBe(replicas.leader.log.logEndOffset)
    await replicas.cluster.start(replicas.lagging)
    await replicas.expectState(state)
  })

  it('keeps its log if no gap precedes the marker', async () => {
    const replicas = await new Replicas().start()
    replicas.write(['a=aborted'])
    await replicas.takeDown()
    replicas.end(false)
    for (const value of [1, 2, 3]) replicas.write([`b=${value}`], false)
    await replicas.pass(2000)
    // Hold the leader's responses back until the log is open.
    replicas.cluster.network.cut(replicas.lagging.nodeId, replicas.cluster.state.leader)
    await replicas.cluster.start(replicas.lagging)
    const log = replicas.lagging.partition?.log
    replicas.cluster.network.heal()
    await replicas.pass(6000)
    await replicas.expectState({ b: '3' })
    expect(replicas.lagging.partition?.log).toBe(log)
  })

  it('does not resurrect a record whose tombstone the leader has removed', async () => {
    const replicas = await new Replicas().start()
    replicas.write(['deleted=1', 'kept=1'], false)
    await replicas.pass(2000)
    replicas.write(['deleted'], false)
    replicas.write(['a=1'])
    await replicas.takeDown()
    for (let round = 0; round < 3; round++) {
      replicas.end(true)
      replicas.write([`a=${round}`])
      await replicas.pass(1500)
    }
    replicas.end(true)
    expect((await replicas.cluster.run(committedRecords(replicas.leader.log))).map(({ key }) => key)).not.toContain('deleted')
    await replicas.cluster.start(replicas.lagging)
    await replicas.expectState({ kept: '1', a: '2' })
  })

  it('rejoins the ISR while the leader keeps compacting and always has an open transaction', async () => {
    const replicas = await new Replicas().start()
    replicas.write(['a=0'])
    await replicas.takeDown()
    for (let round = 1; round <= 40; round++) {
      replicas.end(round % 2 === 1)
      replicas.write([`a=${round}`])
      if (round === 25) await replicas.cluster.start(replicas.lagging)
      await replicas.pass(100)
    }
    expect(replicas.cluster.state.isr).toHaveLength(3)
    replicas.end(false)
    await replicas.expectState({ a: '38' })
  })

  it('catches up from a log start offset inside a batch', async () => {
    const replicas = await new Replicas().start()
    replicas.write(['a=deleted'])
    await replicas.takeDown()
    replicas.write(['b=deleted', 'c=kept'])
    replicas.end(true)
    await replicas.pass(100)
    await replicas.cluster.run(replicas.leader.log.deleteRecordsBefore(2))
    await replicas.cluster.start(replicas.lagging)
    await replicas.expectState({ c: 'kept' })
  })
})

describe('an open transaction whose records are deleted', () => {
  const openOn = ({ cluster }: Replicas) => cluster.nodes.map(({ partition }) => partition?.log.transactions?.oldestOpen?.firstOffset)

  async function deleteAll(replicas: Replicas): Promise<void> {
    await replicas.pass(200)
    await replicas.cluster.run(replicas.leader.log.deleteRecordsBefore(replicas.leader.log.logEndOffset))
    await replicas.pass(1000)
  }

  it.each([1, 2])('stays open on a follower that starts a new log at offset %i', async (startOffset) => {
    const replicas = await new Replicas().start()
    await replicas.takeDown()
    replicas.write(['a=deleted'])
    replicas.write(['b=deleted', 'c=kept'], false)
    await replicas.pass(200)
    await replicas.cluster.run(replicas.leader.log.deleteRecordsBefore(startOffset))
    await replicas.cluster.start(replicas.lagging)
    await replicas.pass(1500)
    expect(openOn(replicas)).toEqual([0, 0, 0])
    replicas.end(false)
    await replicas.expectState(startOffset === 1 ? { b: 'deleted', c: 'kept' } : { c: 'kept' })
  })

  it.each([
    ['a record', (replicas: Replicas) => replicas.write(['b=lost'], false)],
    ['its marker', (replicas: Replicas) => replicas.end(false)],
  ])('stays open on a deposed leader that truncates %s', async (_what, append) => {
    const replicas = await new Replicas().start()
    const { cluster } = replicas
    replicas.write(['a=deleted'])
    await deleteAll(replicas)
    replicas.write(['c=kept'], false)
    await replicas.pass(200)
    const deposed = cluster.nodes[cluster.state.leader - 1] as Node
    for (const { nodeId } of cluster.nodes) if (nodeId !== deposed.nodeId) cluster.network.cut(deposed.nodeId, nodeId)
    await replicas.pass(100)
    append(replicas)
    await replicas.pass(100)
    cluster.fence(deposed)
    cluster.deliverAll()
    cluster.network.heal()
    cluster.unfence(deposed)
    await replicas.pass(6000)
    expect(deposed.partition?.log.logEndOffset).toBe(2)
    expect(openOn(replicas)).toEqual([0, 0, 0])
    replicas.end(false)
    await replicas.expectState({ c: 'kept' })
  })
})
