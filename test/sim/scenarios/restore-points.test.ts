/** Restore points of a busy cluster. `point-checks.ts` checks each point, and `restored-cluster.ts` restores and resumes them. */
import { expect, it } from 'vitest'
import { EMPTY_REQUEST, HOLD_MAX_MS } from '../../../broker/archive/points/steps.ts'
import { compactInternalTopics } from '../../support/internal-compaction.ts'
import { ArchiveChecks } from '../archive-checks.ts'
import { ARCHIVE_CONFIG, untilArchiving } from '../archive-workload.ts'
import type { Point, StoreCopy } from '../point-checks.ts'
import { checkRestore } from '../restored-cluster.ts'
import { TRANSACTION_CONFIG, TransactionWorkload } from '../transaction-workload.ts'
import { play, TOPIC } from './scenario.ts'

it('a broker acknowledges a replicated write only after its hold has ended', async () => {
  await play({ config: ARCHIVE_CONFIG }, async (s) => {
    await untilArchiving(s.cluster)
    await s.send(1)
    await s.cluster.run(s.admin.archive.createPoint())
    const participant = s.leader.life?.inside?.broker()?.lazyArchive.present?.points.participant
    if (participant === undefined) throw new Error('the leader has no archive')
    const { lastNumber } = await participant.run({ ...EMPTY_REQUEST, step: 'prepare' })
    const attempt = { ...EMPTY_REQUEST, number: lastNumber + 1, holdMs: HOLD_MAX_MS }
    await participant.run({ ...attempt, step: 'hold' })
    const sending = s.producer().send(TOPIC)
    await s.until('all replicas have the record', () => s.cluster.nodes.every((node) => s.replicaOn(node).log.flushedOffset === 2))
    await s.advance(100)
    expect(s.replicaOn(s.leader).highWatermark).toBe(1)
    expect(await participant.run({ ...attempt, step: 'release' })).toMatchObject({ expired: false })
    expect(s.replicaOn(s.leader).highWatermark).toBe(2)
    expect(await s.cluster.run(sending)).toMatchObject({ outcome: 'ok' })
  })
})

it('each point is one instant, also on a slow network, during compaction and after a failover', async () => {
  using _ = compactInternalTopics()
  await play({ config: { ...TRANSACTION_CONFIG, ...ARCHIVE_CONFIG } }, async (s) => {
    const { cluster } = s
    await untilArchiving(cluster)
    const workload = new TransactionWorkload(cluster)
    const { points } = new ArchiveChecks(cluster, workload.ledger)
    await workload.start(1)
    const copies: StoreCopy[] = []
    const copyAfter = async (count: number): Promise<void> => {
      for (let left = count; left > 0; left--) await cluster.run(s.admin.archive.createPoint())
      copies.push({ objects: new Map(cluster.bucket.objects), point: points.all.at(-1) as Point })
    }
    // The nodes then note their offsets at clearly different times.
    cluster.network.slowness = 5
    await copyAfter(10)
    s.node(1).kill()
    await copyAfter(2)
    s.node(1).start()
    cluster.network.slowness = 1
    await copyAfter(2)
    workload.stop()
    await workload.checkFinal()
    expect(cluster.partitionOf(s.node(2), '__transaction_state')?.log.compactor.sparseBelow).toBeGreaterThan(0)
    for (const copy of copies) await checkRestore(cluster, workload.ledger, copy)
  })
})
