/** Restore points of a busy cluster. `point-checks.ts` checks each point, and `restored-cluster.ts` restores and resumes them. */
import { expect, it } from 'vitest'
import { manifestName, numberOfManifest, pointFolder, pointManifestFolder } from '../../../broker/archive/layout.ts'
import { EMPTY_REQUEST, HOLD_MAX_MS } from '../../../broker/archive/points/steps.ts'
import { compactInternalTopics } from '../../support/internal-compaction.ts'
import { ArchiveChecks } from '../archive-checks.ts'
import { ARCHIVE_CONFIG } from '../archive-workload.ts'
import type { Point, StoreCopy } from '../point-checks.ts'
import { checkRestore } from '../restored-cluster.ts'
import { TransactionLedger } from '../transaction-ledger.ts'
import { TRANSACTION_CONFIG, TransactionWorkload } from '../transaction-workload.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

it('a broker acknowledges a replicated write only after its hold has ended', async () => {
  await play({ config: ARCHIVE_CONFIG }, async (s) => {
    await s.send(1)
    await s.cluster.run(s.admin.archive.createPoint())
    const participant = s.leader.life?.inside?.broker()?.archive.points.participant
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

it('a point whose upload arrives after it has expired is not the newest, and is deleted', () =>
  play({ config: ARCHIVE_CONFIG }, async (s) => {
    const { bucket, image } = s.cluster
    const checks = new ArchiveChecks(s.cluster, new TransactionLedger(s.cluster, { [TOPIC]: 1 }, () => {}))
    await s.send(1)
    await s.cluster.run(s.admin.archive.createPoint())
    let late: string | undefined
    const upload = bucket.hold(
      ({ key, method }) => method === 'put' && key.startsWith(pointFolder(image.clusterId)) && key === (late ??= key),
      true,
    )
    await s.send(1)
    await s.until('a point is being uploaded', () => late !== undefined)
    const manifests = bucket.keysIn(pointManifestFolder(checks.folderOf(TOPIC)))
    await s.send(1)
    await s.until('its manifest is swept', () => !manifests.some((key) => bucket.objects.has(key)))
    upload.release()
    await s.until('it arrives', () => bucket.objects.has(late as string))
    expect(checks.points.all.at(-1)?.offsetOf(TOPIC, 0)).toBe(3)
    await s.until('it is deleted', () => !bucket.objects.has(late as string))
  }))

it('the manifest of an attempt that was abandoned while a clock was ahead does not displace the one in use', () =>
  play({ config: ARCHIVE_CONFIG }, async (s) => {
    const { bucket } = s.cluster
    const checks = new ArchiveChecks(s.cluster, new TransactionLedger(s.cluster, { [TOPIC]: 1 }, () => {}))
    const { leader, leaderEpoch } = s.state
    await s.lead((leader % 3) + 1)
    await s.send(1)
    await s.cluster.run(s.admin.archive.createPoint())
    await s.advance(3000)
    const folder = pointManifestFolder(checks.folderOf(TOPIC))
    const inUse = bucket.keysIn(folder).at(-1) as string
    const abandoned = folder + manifestName(leaderEpoch, numberOfManifest(inUse) + 5000)
    bucket.objects.set(abandoned, { content: bucket.objects.get(inUse)?.content as Buffer, modifiedMs: 0 })
    await s.advance(5000)
    await s.cluster.run(s.admin.archive.createPoint())
    expect(checks.points.all.at(-1)?.needs).toContain(inUse)
    await s.advance(30_000)
    expect(bucket.objects.has(inUse)).toBe(true)
    await s.send(1)
    await s.until('the abandoned manifest is swept', () => !bucket.objects.has(abandoned))
  }))

/** Runs `script` with a requested point as the only one, and with the checks of every point. */
function withOnePoint(configs: Record<string, string>, script: (s: Scenario, take: () => Promise<Point>) => Promise<void>): Promise<void> {
  return play({ configs, config: { ...ARCHIVE_CONFIG, archive: { ...ARCHIVE_CONFIG.archive, everyMs: 3_600_000 } } }, async (s) => {
    const { points } = new ArchiveChecks(s.cluster, new TransactionLedger(s.cluster, { [TOPIC]: 1 }, () => {}))
    await s.place(2, 3, 1)
    await s.cluster.run(s.admin.archive.createPoint())
    await s.send(3)
    await script(s, async () => {
      // Unlike the admin API, this makes only one attempt.
      await s.node(1).life?.inside?.broker()?.archive.points.taker.take(true)
      return points.all.at(-1) as Point
    })
  })
}

it.each([
  ['delete', 3],
  ['compact', 'a new leader on node 3 may lack records of the point'],
])('a new leader resumes the upload of a point, unless later records may have replaced some (%s)', (policy, expected) =>
  withOnePoint({ 'cleanup.policy': policy }, async (s, take) => {
    const uploads = s.cluster.bucket.hold(({ host, method }) => host === 'n2' && method === 'put')
    const outcome = take().then(
      (point) => point.offsetOf(TOPIC, 0),
      ({ message }: Error) => message,
    )
    await s.until('the leader uploads', () => uploads.requests.length > 0)
    await s.send(2)
    await s.lead(3)
    expect(await s.cluster.run(outcome)).toBe(expected)
    uploads.release()
  }),
)

it('a topic that is created or grows during an attempt does not make it fail', () =>
  withOnePoint({}, async (s, take) => {
    let responseCount = 0
    const released = s.cluster.network.hold(
      ({ from, path, isAnswer }) => from === 'n3' && isAnswer && path.endsWith('/AdvancePoint') && ++responseCount > 2,
    )
    const taking = take()
    await s.until('the holds have ended', () => responseCount > 2)
    await s.cluster.run(s.admin.createTopic('later', { partitions: 1 }))
    await s.cluster.run(s.admin.growTopic('later', 3))
    released.release()
    const point = await s.cluster.run(taking)
    expect([point.offsetOf(TOPIC, 0), point.offsetOf('later', 2)]).toEqual([3, 0])
  }))
