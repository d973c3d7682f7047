/** Replicas whose disks become full one after another. */
import { expect, it } from 'vitest'
import { Reject } from '../../../client/index.ts'
import { deadLetterTopics } from '../../../protocol/jobs/dead-letters.ts'
import '../job-modules.ts'
import type { SimNode } from '../node.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const RESERVE = 1024 * 1024
const [LETTERS = ''] = deadLetterTopics(TOPIC, 'g')

async function reserveSpace(s: Scenario): Promise<void> {
  for (const node of s.cluster.nodes) {
    await s.cluster.run(node.stop())
    node.diskMinFreeBytes = RESERVE
    node.start()
    await s.until('the node is back', () => s.cluster.isWhole)
    await s.untilInSync(1, 2, 3)
  }
}

async function fillDisk(s: Scenario, { disk: { files }, nodeId }: SimNode): Promise<void> {
  files.capacityBytes = files.usedBytes + RESERVE - 1
  await s.until('the disk is reported as full', () => s.cluster.image.nodes.get(nodeId)?.diskMissingBytes !== undefined)
  await s.advance(500)
}

/** Runs a worker until `total` dead letters are committed. */
async function rejectJobs(s: Scenario, total: number): Promise<void> {
  const stop = new AbortController()
  const queue = s.cluster.openClient(`worker-${total}`).tm.queue(TOPIC, { group: 'g' })
  const working = queue.work(() => Promise.reject(new Reject('bad')), { signal: stop.signal, onError() {} })
  await s.until('the dead letters are committed', () => s.cluster.partitionOf(s.leader, LETTERS)?.highWatermark === total)
  stop.abort()
  await s.cluster.run(working)
}

it('a full follower that the ISR needs blocks producers at once, but replicates acknowledgements and dead letters', () =>
  play({}, async (s) => {
    await reserveSpace(s)
    const [first, second] = s.followers
    await fillDisk(s, first)
    await s.send(3)
    expect(s.replicaOn(first).log.logEndOffset).toBe(0)
    await fillDisk(s, second)

    const { tm } = s.cluster.openClient('refused')
    const refused = tm.producer({ deliveryTimeout: 500 }).send(TOPIC, { value: 'refused' })
    await expect(s.cluster.run(refused)).rejects.toMatchObject({ cause: { code: 'DISK_FULL' } })
    expect(s.replicaOn(s.leader).log.logEndOffset).toBe(3)
    await rejectJobs(s, 3)
    for (const { disk } of s.cluster.nodes) disk.files.capacityBytes = Number.MAX_SAFE_INTEGER
  }))

it('a full follower outside the ISR deletes the records that its leader has deleted', () =>
  play({}, async (s) => {
    s.acceptDeletion()
    await reserveSpace(s)
    const [follower] = s.followers
    await s.send(5)
    await fillDisk(s, follower)
    await s.send(5)
    await s.cluster.run(s.admin.deleteRecords(TOPIC, 0, 5n))
    await s.until('the follower has deleted them', () => s.replicaOn(follower).log.logStartOffset === 5)
  }))

it('dead letters may use the reserve although retention refuses other writes to their topic', () =>
  play({ config: { retentionCheckMs: 500 } }, async (s) => {
    await reserveSpace(s)
    await s.send(1)
    await rejectJobs(s, 1)
    await s.send(1)
    await s.cluster.run(s.admin.alterConfigs(LETTERS, { set: { 'retention.ms': '1s' } }))
    for (const node of s.cluster.nodes) await fillDisk(s, node)
    await s.advance(3000)
    expect(s.said).toContainEqual(expect.objectContaining({ event: 'retention.writes-refused', fields: { topic: LETTERS, leftBytes: 0 } }))
    await rejectJobs(s, 2)
    for (const { disk } of s.cluster.nodes) disk.files.capacityBytes = Number.MAX_SAFE_INTEGER
  }))
