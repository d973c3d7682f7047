/** The archive with deposed leaders, outages of the object store, lost replicas and compaction. `archive-checks.ts` watches each scenario. */
import { describe, expect, it } from 'vitest'
import { nodeKey } from '../../../broker/archive/layout.ts'
import { PAGE_OBJECTS } from '../../../broker/archive/manifest-writer.ts'
import { type ArchiveState, EMPTY_ARCHIVE } from '../../../controller/metadata/archives.ts'
import { ArchiveChecks, checkLatestValues } from '../archive-checks.ts'
import { ARCHIVE_CONFIG, ArchiveWorkload, COMPACTED, TIERED } from '../archive-workload.ts'
import type { SimNode } from '../node.ts'
import type { StoreRequest } from '../object-store.ts'
import { TransactionLedger } from '../transaction-ledger.ts'
import { play, type Scenario, type ScenarioOptions, TOPIC } from './scenario.ts'

const COMMIT = 'Controller/CommitArchives'

/** Long enough for two sweeps, the second of which deletes what the first has found. */
const SWEEPS_MS = 3000

const ONE_NODE = { nodeCount: 1, replicas: 1 } as const

/** Two replicas on brokers 2 and 3, which can both fail without the controller. */
const TWO_BROKERS = { nodeCount: 3, controllerCount: 1, replicas: 2 } as const

/** Runs a scenario with a tiered topic. At the end, all its records must be archived and all unlisted objects deleted. */
function playArchived(options: ScenarioOptions, script: (s: Scenario, checks: ArchiveChecks) => Promise<void>): Promise<void> {
  return play({ configs: TIERED, ...options, config: { ...ARCHIVE_CONFIG, ...options.config } }, async (s) => {
    const checks = new ArchiveChecks(s.cluster, new TransactionLedger(s.cluster, { [TOPIC]: 1 }, () => {}))
    await script(s, checks)
    s.cluster.bucket.heal()
    s.cluster.network.releaseAll()
    await s.advance(100)
    await checks.checkFinal([TOPIC])
  })
}

function archiveOf(s: Scenario): ArchiveState {
  return s.cluster.image.topics.get(TOPIC)?.archives?.get(0) ?? EMPTY_ARCHIVE
}

/** Sends records, and waits until they are archived and deleted from the leader's disk. */
async function sendToArchive(s: Scenario, count: number): Promise<void> {
  await s.send(count)
  const end = s.replicaOn(s.leader).log.logEndOffset
  await s.until('the records are only in the archive', () => s.replicaOn(s.leader).log.logStartOffset === end)
}

/** Makes a node the leader that is not the active controller, so that its commits and its metadata cross the network. */
async function placeAwayFromController(s: Scenario): Promise<[SimNode, SimNode]> {
  const ids = s.nodesByController
  await s.place(...ids)
  return [s.node(ids[0] as number), s.node(ids[1] as number)]
}

/** Writes records in the form `key=value`. A key without a value is a tombstone. */
async function write(s: Scenario, ...records: string[]): Promise<void> {
  const { tm, process } = s.cluster.openClient()
  const producer = tm.producer()
  for (const record of records) {
    const [key = '', value = null] = record.split('=')
    await s.cluster.run(producer.send(TOPIC, { key, value }))
  }
  process.kill()
}

async function readAll(s: Scenario): Promise<{ offset: number; key: string; value: string }[]> {
  const records = await s.cluster.run(Array.fromAsync(s.cluster.openClient().tm.consumer([TOPIC], { start: 'earliest', end: 'now' })))
  return records.map(({ offset, key, value }) => ({ offset: Number(offset), key: String(key), value: String(value) }))
}

async function electUnclean(s: Scenario, node: SimNode): Promise<void> {
  s.cluster.oracles.acceptsLoss = true
  await s.until('the node is unfenced', () => node.isUp && s.cluster.image.nodes.get(node.nodeId)?.fenced === false)
  await s.until('the partition has no leader', () => s.state.leader === -1)
  await s.cluster.run(s.admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true }))
  await s.until('the node is elected', () => s.state.leader === node.nodeId)
}

function untilLeading(s: Scenario, node: SimNode): Promise<void> {
  return s.until(`node ${node.nodeId} leads`, () => s.cluster.partitionOf(node, TOPIC)?.isLeader === true)
}

function isManifestPut({ method, key }: StoreRequest): boolean {
  return method === 'put' && key.includes('/manifests/')
}

describe('a deposed leader', () => {
  it('cannot commit a manifest, and deletes nothing', () =>
    playArchived({}, async (s) => {
      const [old, next] = await placeAwayFromController(s)
      await sendToArchive(s, 3)
      const commits = s.holdCalls(old.nodeId, COMMIT, 'asked by')
      await s.send(3)
      await s.until('the commit is sent', () => commits.count > 0)
      s.holdMetadata(old.nodeId)
      s.cluster.bucket.faultOf = ({ host }) => (host === old.host ? undefined : 'rejected')
      await s.lead(next.nodeId)
      commits.release()
      await s.advance(1000)
      expect(archiveOf(s).endOffset).toBe(3)
      expect(s.replicaOn(old).log.logStartOffset).toBe(3)
    }))

  it("does not sweep its successor's objects", () =>
    playArchived({}, async (s, checks) => {
      const [old, next] = await placeAwayFromController(s)
      const lists = s.cluster.bucket.hold(({ host, key }) => host === old.host && key === checks.folderOf(TOPIC))
      await sendToArchive(s, 3)
      await s.until('the sweep has begun', () => lists.requests.length > 0)
      s.holdMetadata(old.nodeId)
      await s.lead(next.nodeId)
      await sendToArchive(s, 3)
      lists.release()
      await s.advance(SWEEPS_MS)
      expect(s.replicaOn(old).isLeader).toBe(true)
    }))

  it('leaves no newest manifest whose objects were swept, and no objects that arrive after the sweep', () =>
    playArchived({}, async (s, checks) => {
      const [old, next] = await placeAwayFromController(s)
      s.acceptDeletion()
      await sendToArchive(s, 3)
      const manifests = s.cluster.bucket.hold((request) => request.host === old.host && isManifestPut(request))
      await s.send(3)
      await s.until('the manifest is sent', () => manifests.requests.length > 0)
      const orphan = checks.garbage().find((key) => key.endsWith('.log')) as string
      // The successor cannot upload records, so only its sweep writes a manifest.
      s.cluster.bucket.faultOf = ({ method, key }) => (method === 'put' && key.endsWith('.log') ? 'rejected' : undefined)
      await s.lead(next.nodeId)
      await s.until('the orphan is swept', () => !s.cluster.bucket.objects.has(orphan))
      await s.advance(SWEEPS_MS)
      manifests.release()
      await s.advance(100)
      await s.until('the late manifest is swept', () => checks.garbage().length === 0)
    }))
})

describe('a manifest with an unknown outcome', () => {
  it('does not become the newest one after its objects were swept', () =>
    playArchived(ONE_NODE, async (s, checks) => {
      const { bucket } = s.cluster
      await sendToArchive(s, 3)
      let count = 0
      const manifests = bucket.hold((request) => isManifestPut(request) && count++ === 0, true)
      await s.send(3)
      await s.until('the manifest is sent', () => manifests.requests.length > 0)
      const orphan = checks.garbage().find((key) => key.endsWith('.log')) as string
      bucket.faultOf = ({ method, key }) => (method === 'put' && key.endsWith('.log') ? 'rejected' : undefined)
      await s.until('the orphan is swept', () => !bucket.objects.has(orphan))
      manifests.release()
      await s.advance(100)
    }))

  it.each([
    ['removed the record', 'a=1'],
    ['set the delete horizon', 'b'],
  ])('has not diverged from a log in which an earlier leader has %s of its last batch', (_change, record) =>
    playArchived({ configs: { ...COMPACTED, 'delete.retention.ms': '1h' } }, async (s) => {
      s.acceptDeletion()
      const [old, next] = await placeAwayFromController(s)
      next.losePower()
      const commits = s.holdCalls(old.nodeId, COMMIT, 'asked by')
      await write(s, record)
      await s.until('the commit is sent', () => commits.count > 0)
      s.cluster.bucket.faultOf = ({ host }) => (host === old.host ? 'rejected' : undefined)
      await write(s, 'a=2')
      await s.until('the log is compacted', () => s.replicaOn(old).log.compactor.sparseBelow === 2)
      next.start()
      await s.until('the replica is open', () => s.cluster.partitionOf(next, TOPIC) !== undefined)
      // The next leader must receive the compacted batch, and not compact it itself.
      const reconciled = Promise.withResolvers<void>()
      void s.replicaOn(next).log.compactor.paused(() => reconciled.promise)
      await s.untilInSync(1, 2, 3)
      await s.lead(next.nodeId)
      await s.until('the records are archived', () => archiveOf(s).endOffset === 2)
      reconciled.resolve()
      expect(s.countOf('archive.diverged')).toBe(0)
    }),
  )

  it.each(['survives', 'crashes'])('stays valid if the response to its commit is lost and the leader %s', (fate) =>
    playArchived({}, async (s) => {
      const [leader] = await placeAwayFromController(s)
      await sendToArchive(s, 3)
      const commits = s.holdCalls(leader.nodeId, COMMIT, 'asked by')
      await s.send(3)
      await s.until('the commit is sent', () => commits.count > 0)
      s.holdCalls(leader.nodeId, COMMIT, 'answered to')
      s.holdMetadata(leader.nodeId)
      commits.release()
      await s.until('the manifest is committed', () => archiveOf(s).endOffset === 6)
      if (fate === 'crashes') leader.losePower()
      else s.cluster.network.resetSome(1)
      await s.advance(SWEEPS_MS)
      s.cluster.network.releaseAll()
      await sendToArchive(s, 3)
    }),
  )
})

describe('an outage of the store', () => {
  it.each(['rejected', 'hangs'] as const)('blocks neither a failover nor the tail, and deletes nothing (%s)', (fault) =>
    playArchived({}, async (s) => {
      s.follow()
      await sendToArchive(s, 5)
      s.cluster.bucket.faultOf = () => fault
      await s.send(5)
      s.leader.kill()
      await s.send(5)
      await s.advance(2000)
      expect(s.history.readCount).toBe(15)
      expect(s.replicaOn(s.leader).log.logStartOffset).toBe(5)
      expect(await s.cluster.run(s.admin.offsets(TOPIC))).toMatchObject([{ earliest: 0n, highWatermark: 15n }])
    }),
  )

  it('delays retention until the records are archived', () =>
    playArchived({ ...ONE_NODE, configs: { 'segment.ms': '300ms', 'retention.ms': '1s' } }, async (s) => {
      s.acceptDeletion()
      s.cluster.bucket.faultOf = () => 'rejected'
      await s.send(6)
      await s.advance(3000)
      expect(s.replicaOn(s.leader).records.logStartOffset).toBe(0)
      s.cluster.bucket.heal()
      await s.until('all records have expired', () => archiveOf(s).startOffset === 6)
    }))

  it('does not make a queue expire its archived jobs', () =>
    playArchived({}, async (s) => {
      await sendToArchive(s, 5)
      s.cluster.bucket.faultOf = () => 'rejected'
      const offsets: number[] = []
      const queue = s.cluster.openClient('worker').tm.queue(TOPIC, { group: 'crew' })
      void queue.work((job) => void offsets.push(Number(job.offset)))
      await s.advance(1500)
      s.leader.kill()
      await s.send(2)
      await s.advance(3000)
      s.cluster.bucket.heal()
      await s.until('all jobs have run', () => offsets.length >= 7, 60_000)
      await s.advance(500)
      expect(offsets.toSorted((a, b) => a - b)).toEqual([0, 1, 2, 3, 4, 5, 6])
      expect(await s.cluster.run(s.admin.queues.describe({ topic: TOPIC, group: 'crew' }))).toMatchObject([{ completed: 7, expired: 0 }])
    }))

  it('does not bring back a key whose tombstone was compacted away meanwhile', () =>
    playArchived({ ...ONE_NODE, configs: COMPACTED }, async (s, checks) => {
      s.acceptDeletion()
      const { log } = s.replicaOn(s.leader)
      await write(s, 'deleted=1', 'kept=1')
      await s.until('the records are archived', () => checks.isArchived(TOPIC))
      s.cluster.bucket.faultOf = () => 'rejected'
      await write(s, 'deleted', 'kept=2')
      await s.advance(2000)
      expect((await readAll(s)).map(({ key }) => key)).toEqual(['kept'])
      // The store returns during a slow compaction, while the partition cannot be copied as a whole.
      await write(s, 'kept=3')
      await s.until('a compaction runs', () => log.compactor.isRunning)
      s.leader.disk.slowness = 200
      s.cluster.bucket.heal()
      await s.advance(1000)
      s.leader.disk.slowness = 1
    }))
})

describe('deleting records', () => {
  it('is visible when DeleteRecords returns, even if the metadata of the leader is stale', () =>
    // With a shorter session timeout, the leader would be demoted for its stale metadata.
    playArchived({ config: { sessionTimeoutMs: 10_000 } }, async (s) => {
      const [leader] = await placeAwayFromController(s)
      s.acceptDeletion()
      await sendToArchive(s, 5)
      const metadata = s.holdMetadata(leader.nodeId)
      // Longer than a node waits for its metadata after a request to the controller.
      s.cluster.time.after(6000, () => metadata.release())
      await s.cluster.run(s.admin.deleteRecords(TOPIC, 0, 2n))
      expect(s.replicaOn(leader).records.logStartOffset).toBe(2)
    }))

  it('continues on the next leader if leadership moves during the commit', () =>
    playArchived({}, async (s) => {
      const [old, next] = await placeAwayFromController(s)
      s.acceptDeletion()
      await sendToArchive(s, 5)
      const commits = s.holdCalls(old.nodeId, COMMIT, 'asked by')
      const deletion = s.cluster.openClient().tm.admin.deleteRecords(TOPIC, 0, 2n)
      await s.until('the commit is sent', () => commits.count > 0)
      const [start] = await Promise.all([deletion, s.lead(next.nodeId).then(() => s.advance(1000))])
      expect(start).toBe(2n)
    }))

  it('waits for the controller without logging errors', () =>
    playArchived(TWO_BROKERS, async (s, checks) => {
      await s.place(2, 3)
      await s.send(3)
      await s.until('the records are archived', () => checks.isArchived(TOPIC))
      s.node(1).kill()
      await s.advance(2000)
      expect(s.replicaOn(s.node(2)).log.logStartOffset).toBe(0)
      s.node(1).start()
      await s.until('the records are only in the archive', () => s.replicaOn(s.node(2)).log.logStartOffset === 3)
    }))

  it('works inside a page of the manifest', () =>
    playArchived(
      { ...ONE_NODE, config: { retentionCheckMs: 100 }, configs: { 'segment.ms': '100ms', 'local.retention.ms': '0' } },
      async (s, checks) => {
        s.acceptDeletion()
        const count = PAGE_OBJECTS + 4
        const objectCount = (): number => s.cluster.bucket.keysIn(checks.folderOf(TOPIC)).filter((key) => key.endsWith('.log')).length
        const expectFrom = async (start: number): Promise<void> => {
          await s.until(`${count - start} objects remain`, () => objectCount() === count - start)
          expect((await readAll(s)).map(({ offset }) => offset)).toEqual([...Array(count).keys()].slice(start))
        }
        for (let at = 0; at < count; at++) await sendToArchive(s, 1)
        expect(checks.manifestOf(TOPIC).pages).toHaveLength(1)
        await expectFrom(0)
        await s.cluster.run(s.admin.deleteRecords(TOPIC, 0, 10n))
        await expectFrom(10)
        const limit = 20 * (checks.manifestOf(TOPIC).objects[0]?.sizeBytes ?? 0)
        await s.cluster.run(s.admin.alterConfigs(TOPIC, { set: { 'retention.bytes': String(limit) } }))
        await expectFrom(count - 20)
        await s.cluster.run(s.admin.deleteRecords(TOPIC, 0, BigInt(count - 2)))
        await expectFrom(count - 2)
        expect(checks.manifestOf(TOPIC).pages).toEqual([])
      },
    ))

  it('purges the objects of a deleted topic after archive.kept, including an upload that arrives late', () =>
    playArchived(ONE_NODE, async (s, checks) => {
      s.acceptDeletion()
      const { bucket } = s.cluster
      const folder = checks.folderOf(TOPIC)
      await sendToArchive(s, 3)
      const uploads = bucket.hold(({ method, key }) => method === 'put' && key.endsWith('.log'))
      await s.send(3)
      await s.until('the object is sent', () => uploads.requests.length > 0)
      await s.cluster.run(s.admin.deleteTopic(TOPIC))
      const keys = bucket.keysIn(folder)
      await s.advance(ARCHIVE_CONFIG.archive.keptMs - 100)
      expect(bucket.keysIn(folder)).toEqual(keys)
      await s.until('the topic is purged', () => bucket.keysIn(folder).length === 0)
      uploads.release()
      await s.until('the upload has arrived', () => bucket.keysIn(folder).length > 0)
    }))
})

describe('a replica that lacks archived records', () => {
  const configs = { 'min.insync.replicas': '1' }

  it.each([
    ['tiered', TIERED],
    ['plain', {}],
  ])('continues behind the archive after an unclean election (%s)', (_, more) =>
    playArchived({ ...TWO_BROKERS, configs: { ...configs, ...more } }, async (s, checks) => {
      await s.place(2, 3)
      await s.send(3)
      s.node(3).kill()
      await s.send(4)
      await s.until('the records are archived', () => checks.isArchived(TOPIC))
      s.node(2).kill()
      s.node(3).start()
      await electUnclean(s, s.node(3))
      await s.send(2)
      s.node(2).start()
    }),
  )

  it('discards records that differ from the archive, although its log is longer', () =>
    playArchived({ ...TWO_BROKERS, configs }, async (s, checks) => {
      await s.place(2, 3)
      await s.send(3)
      s.cut(2, [3])
      for (const name of ['lost1', 'lost2', 'lost3']) await s.leave(name)
      s.node(2).kill()
      s.cluster.network.heal()
      await s.send(2)
      await s.until('the records are archived', () => checks.isArchived(TOPIC))
      s.node(3).kill()
      s.node(2).start()
      await electUnclean(s, s.node(2))
      await s.send(1)
      s.node(3).start()
    }))

  it.each([
    ['plain', {}],
    ['compacted', COMPACTED],
  ])('comes back from the archive if it was the only copy (%s)', (_, more) =>
    playArchived({ nodeCount: 2, controllerCount: 1, replicas: 1, configs: more }, async (s, checks) => {
      s.acceptDeletion()
      await s.place(2)
      await write(s, 'a=1', 'b=1', 'c=1', 'a=2', 'b')
      await s.advance(1500)
      await s.until('the records are archived', () => checks.isArchived(TOPIC))
      const before = await readAll(s)
      s.node(2).loseDisk()
      await s.cluster.run(s.admin.cluster.reassign(TOPIC, 0, [1]))
      await electUnclean(s, s.node(1))
      await write(s, 'd=1')
      const after = await readAll(s)
      checkLatestValues('the loaded log', after, [...before, { offset: 5, key: 'd', value: '1' }])
      expect(after.at(-1)?.offset).toBe(5)
    }),
  )

  it('leaves the download of a compacted topic to the next leader if leadership moves', () =>
    playArchived({ nodeCount: 4, controllerCount: 1, replicas: 1, tailCacheBytes: 4 << 20, configs: COMPACTED }, async (s, checks) => {
      s.acceptDeletion()
      await s.place(4)
      // The first object is not merged with the second, because it is larger than 1 MiB.
      await write(s, ...['x', 'y'].map((key) => `${key}=${key.repeat(600_000)}`))
      await s.until('the records are archived', () => checks.isArchived(TOPIC))
      await write(s, 'a=1', 'b=1', 'a=2', 'b')
      await s.until('the records are archived', () => checks.isArchived(TOPIC))
      const before = await readAll(s)
      s.node(4).loseDisk()
      let count = 0
      const chunks = s.cluster.bucket.hold(
        ({ host, method, key }) => host === 'n2' && method === 'get' && key.endsWith('.log') && count++ > 0,
      )
      await s.cluster.run(s.admin.cluster.reassign(TOPIC, 0, [2, 3]))
      await electUnclean(s, s.node(2))
      await s.until('the download has begun', () => chunks.requests.length > 0)
      expect(s.replicaOn(s.node(2)).log.logEndOffset).toBeGreaterThan(0)
      expect(s.replicaOn(s.node(2)).isLeader).toBe(false)
      s.node(2).life?.process.pause()
      await electUnclean(s, s.node(3))
      await untilLeading(s, s.node(3))
      s.node(2).life?.process.resume()
      chunks.release()
      await s.untilInSync(2, 3)
      await s.lead(2)
      checkLatestValues('the loaded log', await readAll(s), before)
    }))
})

it('archives transactions, retention and compaction while the store fails', () =>
  play({ config: ARCHIVE_CONFIG }, async (s) => {
    const workload = new ArchiveWorkload(s.cluster)
    await workload.start(1)
    await s.advance(3000)
    workload.stop()
    await workload.checkFinal()
  }))

it('a new replica recognizes the retry of an archived batch', () =>
  playArchived({ ...TWO_BROKERS, configs: { ...TIERED, 'min.insync.replicas': '1' } }, async (s) => {
    await s.place(2, 3)
    await s.send(1)
    s.node(3).kill()
    await s.untilInSync(2)
    const acks = s.cluster.network.hold(({ to, isAnswer }) => to === 'p1' && isAnswer)
    const sent = s.producer().send(TOPIC, 'k')
    await s.until('the batch is only in the archive', () => s.replicaOn(s.leader).log.logStartOffset === 2)
    s.node(3).start()
    await s.untilInSync(2, 3)
    s.node(2).kill()
    await untilLeading(s, s.node(3))
    acks.release()
    await s.cluster.run(sent)
    s.node(2).start()
  }))

describe("a node's marker in the store", () => {
  it('is written again if a late request of its previous process has overwritten it', () =>
    playArchived({}, async (s) => {
      const { bucket, image } = s.cluster
      await sendToArchive(s, 5)
      await s.advance(2000)
      const key = nodeKey(image.clusterId, 1)
      bucket.store(key, Buffer.from('0'))
      await s.advance(30_000)
      expect(String(bucket.objects.get(key)?.content)).toBe(String(image.nodes.get(1)?.nodeEpoch))
    }))
})
