/**
 * Elections after every replica has restarted, with a damaged disk. Each defence is tested without the others: `recovery_wait=0` disables
 * the comparison of logs, a shortened segment is damage that the node cannot detect, and salvaged records do not pass the final read.
 */
import { describe, expect, it } from 'vitest'
import { recoveryReasons, salvageWarnings } from '../../../broker/monitoring/operations/recovery-health.ts'
import { dumpSegment } from '../../../log/tools/dump.ts'
import { readWhole } from '../../log/support.ts'
import { remove, shorten } from '../data-loss.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const DIRECTORY = `/data/topics/${TOPIC}-0`
const SEGMENT = `${DIRECTORY}/${'0'.repeat(20)}.log`
const NO_COMPARISON = { config: { recoveryWaitMs: 0 } }
/** `start` outlasts the wait of two controllers for the third, but not the wait of the partition, which begins afterwards. */
const LONG_WAIT = { config: { recoveryWaitMs: 15_000 } }

const brokerOf = (s: Scenario, nodeId: number) => s.node(nodeId).life?.inside?.broker() ?? expect.unreachable()
const healthOf = (s: Scenario, nodeId: number) =>
  [...recoveryReasons(brokerOf(s, nodeId)), ...salvageWarnings(brokerOf(s, nodeId))].map(({ code }) => code)
const hasStoredLoss = async (s: Scenario, nodeId: number) =>
  (await readWhole(s.node(nodeId).disk.files, '/data/replicas.json')).includes('"loss"')
const loseTail = (s: Scenario, nodeId: number) => shorten(s.node(nodeId).disk, SEGMENT, 0.55)

async function sendSix(s: Scenario): Promise<void> {
  for (let left = 6; left > 0; left--) await s.send(1)
  // The inventory is saved, and the followers receive the high watermark.
  await s.advance(1500)
}

/** Writes six batches that only nodes 1 and 2 have, and crashes the cluster. */
async function crashWithTwoCopies(s: Scenario): Promise<void> {
  await s.place(1, 2, 3)
  s.node(3).kill()
  await s.untilInSync(1, 2)
  await sendSix(s)
  for (const node of s.cluster.nodes) node.kill()
}

/** Starts nodes, and waits for longer than the sessions of the others last. */
async function start(s: Scenario, ...nodeIds: number[]): Promise<void> {
  for (const nodeId of nodeIds) s.node(nodeId).start()
  await s.until('the nodes are up', () => nodeIds.every((nodeId) => s.node(nodeId).isUp))
  await s.advance(3000)
}

async function salvagedOffsets(s: Scenario, nodeId: number): Promise<number[]> {
  const [path = 'no file'] = brokerOf(s, nodeId).status.salvagedFiles()
  const items = await Array.fromAsync(dumpSegment(s.node(nodeId).disk.files, path))
  return items.map((item) => (item.kind === 'batch' && item.isChecksumRight ? item.header.baseOffset : -1))
}

describe('a replica that reports damage', () => {
  it('leaves the ELR and is not elected, even if its node restarts again before it has reported', () =>
    play(NO_COMPARISON, async (s) => {
      await crashWithTwoCopies(s)
      s.cluster.oracles.damaged.add(1)
      await remove(s.node(1).disk, DIRECTORY)
      for (const nodeId of [1, 3]) s.node(nodeId).start()
      await s.until('the directory exists again', () => s.cluster.partitionOf(s.node(1), TOPIC) !== undefined)
      s.node(1).kill()
      await start(s, 1)
      expect(s.state).toMatchObject({ leader: -1, elr: [2] })
      await start(s, 2)
      expect([1, 2, 3].flatMap((nodeId) => healthOf(s, nodeId))).toEqual([])
    }))

  it.each([
    ['in the ELR', true],
    ['outside the ELR', false],
  ])('is trusted again if its node crashes as it rejoins the ISR, after a start %s', (_where, isEligible) =>
    play(LONG_WAIT, async (s) => {
      await s.place(2, 1, 3)
      await sendSix(s)
      if (isEligible) s.node(3).kill()
      await s.untilInSync(1, 2, ...(isEligible ? [] : [3]))
      s.node(1).kill()
      if (!isEligible) await s.untilInSync(2, 3)
      s.cluster.oracles.damaged.add(1)
      await remove(s.node(1).disk, DIRECTORY)
      s.cluster.oracles.expectsError = (nodeId) => nodeId === 2
      s.node(1).disk.extraMs = { datasync: 100 }
      s.node(1).start()
      await s.until('node 1 has fetched', () => (s.cluster.partitionOf(s.node(1), TOPIC)?.log.logEndOffset ?? 0) > 0)
      expect(await hasStoredLoss(s, 1)).toBe(false)
      await s.until('node 1 rejoins the ISR', () => s.state.isr.includes(1))
      s.node(1).losePower(true)
      expect(await hasStoredLoss(s, 1)).toBe(false)
      if (!isEligible) return
      // Node 1 has the only intact copy in the ELR, because the log of node 2 can no longer be opened.
      s.node(2).kill()
      s.cluster.oracles.damaged.add(2)
      await s.node(2).disk.flip(SEGMENT, 14)
      await start(s, 1, 3)
      await start(s, 2)
      await s.untilInSync(1, 2, 3)
    }),
  )

  it('leads if it is the only replica, and reports the loss', () =>
    play({ nodeCount: 1, replicas: 1 }, async (s) => {
      s.acceptLoss()
      await sendSix(s)
      s.node(1).kill()
      await remove(s.node(1).disk, DIRECTORY)
      await start(s, 1)
      expect(s.state.leader).toBe(1)
      expect(healthOf(s, 1)).toEqual(['RECORDS_LOST'])
    }))
})

describe('the comparison of logs', () => {
  it('waits for a second eligible replica, reports the wait, and elects the longer log', () =>
    play(LONG_WAIT, async (s) => {
      await crashWithTwoCopies(s)
      s.cluster.oracles.damaged.add(1)
      await loseTail(s, 1)
      await start(s, 1, 3)
      expect(s.state).toMatchObject({ leader: -1, elr: [1, 2] })
      expect(healthOf(s, 1)).toEqual(['AWAITING_REPLICAS'])
      await start(s, 2)
      expect(s.countOf('replica.truncated')).toBe(0)
    }))

  it('needs only two eligible replicas', () =>
    play(LONG_WAIT, async (s) => {
      await crashWithTwoCopies(s)
      s.cluster.oracles.damaged.add(1)
      await loseTail(s, 1)
      await start(s, 1, 2)
      expect(s.state.leader).not.toBe(-1)
      await s.send(1)
    }))

  it.each([
    ['the first batch', 0],
    ['the last batch', 5],
  ])('does not prefer a log because of a corrupt leader epoch in %s', (_what, index) =>
    play(LONG_WAIT, async (s) => {
      await crashWithTwoCopies(s)
      s.cluster.oracles.damaged.add(1)
      s.cluster.oracles.expectsError = (nodeId) => nodeId === 1
      const { disk } = s.node(1)
      const batches = await Array.fromAsync(dumpSegment(disk.files, SEGMENT))
      await disk.flip(SEGMENT, (batches[index]?.position ?? 0) + 14)
      await start(s, 1, 2, 3)
      expect(s.countOf('replica.truncated', 2) + s.countOf('replica.begun-anew', 2)).toBe(0)
    }),
  )

  it('elects a replica outside the ELR that has the records which the only eligible one has lost', () =>
    play({ ...LONG_WAIT, configs: { 'min.insync.replicas': '1' } }, async (s) => {
      await crashWithTwoCopies(s)
      s.cluster.oracles.damaged.add(1)
      await loseTail(s, 1)
      await start(s, 2, 3)
      expect(s.state).toMatchObject({ leader: -1, elr: [1] })
    }))

  it('elects a single intact replica after recovery_wait', () =>
    play({ config: { recoveryWaitMs: 8000 } }, async (s) => {
      await crashWithTwoCopies(s)
      await start(s, 1, 3)
      expect(s.state.leader).toBe(-1)
      await s.until('node 1 leads', () => s.state.leader === 1, 8000)
      await start(s, 2)
      expect(healthOf(s, 2)).toEqual([])
    }))

  it('is ended by an unclean election', () =>
    play(LONG_WAIT, async (s) => {
      await crashWithTwoCopies(s)
      await start(s, 1, 3)
      await s.cluster.run(s.admin.cluster.electLeaders([{ topic: TOPIC }], { unclean: true }))
      expect(s.state.leader).toBe(1)
    }))
})

describe('a follower whose leader lacks acknowledged records', () => {
  it.each([
    ['its last records', 0.55, [3, 4, 5]],
    ['all its records', 0, [0, 1, 2, 3, 4, 5]],
  ])('saves them if the leader was elected alone and has lost %s, and warns until the file is removed', (_what, share, offsets) =>
    play(NO_COMPARISON, async (s) => {
      s.acceptLoss()
      await crashWithTwoCopies(s)
      await shorten(s.node(1).disk, SEGMENT, share)
      await start(s, 1, 3)
      await start(s, 2)
      await s.untilInSync(1, 2, 3)
      s.node(2).losePower(true)
      await start(s, 2)
      expect(await salvagedOffsets(s, 2)).toEqual(offsets)
      expect(healthOf(s, 2)).toEqual(['RECORDS_SALVAGED'])
      await remove(s.node(2).disk, '/data/salvaged')
      await s.until('the warning ends', () => healthOf(s, 2).length === 0)
    }),
  )

  it('saves those below its stored high watermark if both compared logs were damaged', () =>
    play(LONG_WAIT, async (s) => {
      s.acceptLoss()
      await sendSix(s)
      await s.cluster.run(s.node(3).stop())
      for (const nodeId of [1, 2]) s.node(nodeId).kill()
      for (const nodeId of [1, 2]) await loseTail(s, nodeId)
      await start(s, 1, 2)
      await start(s, 3)
      expect(s.state.unverifiedEpoch).toBeUndefined()
      expect(await salvagedOffsets(s, 3)).toEqual([3, 4, 5])
    }))

  it('does not truncate until it can save them', () =>
    play(NO_COMPARISON, async (s) => {
      s.acceptLoss()
      await crashWithTwoCopies(s)
      await loseTail(s, 1)
      await start(s, 1, 3)
      s.node(2).disk.files.inject({ operation: 'write', code: 'ENOSPC', pathEnd: '.log.tmp' })
      s.node(2).start()
      await s.until(
        'it is blocked',
        () => s.cluster.partitionOf(s.node(2), TOPIC) !== undefined && healthOf(s, 2).includes('SALVAGE_BLOCKED'),
      )
      expect(s.replicaOn(s.node(2)).log.logEndOffset).toBe(6)
      await s.untilInSync(1, 2, 3)
      expect(await salvagedOffsets(s, 2)).toEqual([3, 4, 5])
      expect(healthOf(s, 2)).toEqual(['RECORDS_SALVAGED'])
    }))
})
