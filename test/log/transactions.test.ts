/** The limits of a log's transaction state, and situations that `transaction-model.test.ts` rarely reaches. */
import { describe, expect, it } from 'vitest'
import { ENTRIES_PER_FILE } from '../../log/transactions/aborted-index.ts'
import { dumpSegment, transactionRole } from '../../log/tools/dump.ts'
import { offsetName } from '../../log/file-names.ts'
import { PRODUCER_EXPIRY_MS, PRODUCERS_MAX, ProducerState } from '../../log/producer-state.ts'
import { ENDED_MAX, MARKERS_MAX, OPEN_TRANSACTIONS_MAX, TransactionState } from '../../log/transactions/transaction-state.ts'
import { verifyPartition } from '../../log/tools/verify.ts'
import { AT, patchBatch, updateChecksum, writeInt64 } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { buildMarker, readMarker } from '../../protocol/records/control-batch.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { compact, compactedConfig, roll } from './compaction-support.ts'
import {
  configOf,
  crashed,
  createWorld,
  flipBit,
  NOW,
  openDir,
  openOrders,
  overwrite,
  PARTITION,
  put,
  readWhole,
  type TestWorld,
  TOPIC_ID,
} from './support.ts'
import { batchFrom, committedRecords, kafkaCommittedRecords, markerOf, stableOffsetOf, TransactionWriter } from './transaction-support.ts'

const LARGE_SEGMENTS = { segmentBytes: 1 << 20 }
const FIRST_SEGMENT = `${PARTITION}/${offsetName(0, '.log')}`

async function open(config: TopicConfig = configOf(LARGE_SEGMENTS), world: TestWorld = createWorld()) {
  const dir = await openDir(world)
  const log = await openOrders(dir, config)
  return { world, dir, log, writer: new TransactionWriter(log) }
}

async function filesOf({ files }: TestWorld, suffix: string): Promise<string[]> {
  return (await files.list(PARTITION)).filter((name) => name.endsWith(suffix)).map((name) => `${PARTITION}/${name}`)
}

async function problemsOf({ files }: TestWorld): Promise<string[]> {
  return (await verifyPartition(files, PARTITION)).findings.map(({ severity, problem }) => `${severity}: ${problem}`)
}

const valuesOf = (records: readonly { readonly value: string | null }[]): unknown[] => records.map(({ value }) => value)
const refusal = (code: string): unknown => expect.objectContaining({ code })

/** Gives a reused batch another producer id and offset. The transaction state does not verify checksums. */
function placed(batch: Buffer, producerId: number, offset: number): Buffer {
  writeInt64(batch, producerId, AT.producerId)
  patchBatch(batch, 0, offset, 0)
  return batch
}

const RECORDS = batchFrom({ id: 0, epoch: 0, baseSequence: 0, isTransactional: true }, [['k', 'v']])
const COMMIT = markerOf(0, true)

describe('a marker', () => {
  it.each([
    { producerId: 0, epoch: 0, number: -1, committed: false },
    { producerId: 2 ** 52, epoch: 32_767, number: 2 ** 31 - 1, committed: true },
  ])('is decoded as it was built: %j', (marker) => {
    expect(readMarker(buildMarker(marker, NOW))).toEqual(marker)
  })

  it('fences batches of earlier epochs, also after a restart', async () => {
    const { world, dir, log, writer } = await open()
    writer.write(1, 'a')
    log.appendMarker({ producerId: 1, epoch: 1, number: -1, committed: false }, 0)
    log.appendMarker({ producerId: 2, epoch: 1, number: 7, committed: false }, 0)
    await dir.close()
    writer.log = (await open(undefined, world)).log
    for (const producerId of [1, 2]) expect(() => writer.write(producerId, 'late')).toThrow(refusal('INVALID_PRODUCER_EPOCH'))
    expect([1, 2].map((producerId) => writer.log.transactions?.lastMarkerOf(producerId)?.number)).toEqual([-1, 7])
  })

  it('must precede a plain batch or the next epoch of its producer', async () => {
    const { log, writer } = await open()
    writer.write(1, 'a')
    const append = (epoch: number, isTransactional: boolean) => () =>
      log.append(batchFrom({ id: 1, epoch, baseSequence: 1 - epoch, isTransactional }, [['k', 'v']]), { leaderEpoch: 0 })
    expect(append(0, false)).toThrow(refusal('INVALID_TXN_STATE'))
    expect(append(1, true)).toThrow(refusal('CONCURRENT_TRANSACTIONS'))
    writer.end(1, true)
    expect(append(1, true)()).toMatchObject({ baseOffset: 2 })
  })
})

describe('limits of the transaction state', () => {
  it('refuses to open more transactions than the limit, but lets the open ones continue', async () => {
    const { log, writer } = await open()
    for (let producerId = 0; producerId < OPEN_TRANSACTIONS_MAX; producerId++) writer.write(producerId, 'a')
    expect(() => writer.write(OPEN_TRANSACTIONS_MAX, 'a')).toThrow(refusal('BUSY'))
    writer.write(0, 'b')
    await put(log, 'plain')
    writer.end(0, true)
    expect(writer.write(OPEN_TRANSACTIONS_MAX, 'a')).toBe(OPEN_TRANSACTIONS_MAX + 3)
    await log.flush()
    expect(stableOffsetOf(log)).toBe(1)
  })

  it('forgets the oldest markers, except that of a producer with an open transaction', () => {
    const state = new TransactionState()
    state.apply(placed(COMMIT, 0, 0), NOW, 1)
    state.apply(placed(RECORDS, 0, 1), NOW, 2)
    for (let id = 1; id <= MARKERS_MAX + 1; id++) state.apply(placed(COMMIT, id, id + 1), NOW, id + 2)
    expect([0, 1, 2, 3].map((id) => state.lastMarkerOf(id)?.markerOffset)).toEqual([0, undefined, undefined, 4])
  })

  it('never reports a stable offset that is too high after merging the oldest uncommitted markers', () => {
    const state = new TransactionState()
    const endOffset = 2 * (ENDED_MAX + 10)
    for (let offset = 0; offset < endOffset; offset++) state.apply(placed(offset % 2 === 0 ? RECORDS : COMMIT, 1, offset), NOW, offset + 1)
    const content = state.serialize(endOffset)
    expect(content.length).toBeLessThan(ENDED_MAX * 16)
    const watermarks = [1, 2, ENDED_MAX - 1, ENDED_MAX, ENDED_MAX + 1, endOffset - 1, endOffset]
    const loaded = TransactionState.parse(content)
    expect(watermarks.map((offset) => loaded?.stableOffset(offset))).toEqual([0, 0, 0, ENDED_MAX, ENDED_MAX, endOffset - 2, endOffset])
  })

  it('does not evict a producer with an open transaction', () => {
    const state = new ProducerState()
    state.updateTransactions(placed(RECORDS, 0, 0), NOW, 1)
    for (let id = 0; id <= PRODUCERS_MAX; id++) state.update({ producerId: id, epoch: 0, baseSequence: 0, recordCount: 1 }, id, NOW, id)
    expect([state.producerCount, state.knows(0), state.knows(1)]).toEqual([PRODUCERS_MAX, true, false])
  })

  it('expires idle producers and their markers, but not one with an open transaction', async () => {
    const { world, log, writer } = await open()
    for (const producerId of [1, 2]) writer.transaction(producerId, 'a', true)
    const firstOffset = writer.write(1, 'open')
    await log.flush()
    world.time.nowMs += PRODUCER_EXPIRY_MS + 1
    await log.expireAndRoll()
    expect(log.producerSummaries()).toEqual([{ producerId: 1, epoch: 0, lastSequence: 1, lastSeenMs: NOW }])
    expect([1, 2].map((producerId) => log.transactions?.lastMarkerOf(producerId)?.markerOffset)).toEqual([1, undefined])
    expect(stableOffsetOf(log)).toBe(firstOffset)
  })
})

describe('the aborted index', () => {
  /** Fills two files of the index. The aborted transaction `long` spans the first one. */
  function abortMany(writer: TransactionWriter): void {
    writer.write(2, 'long')
    writer.transaction(1, 'first', true)
    for (let count = 0; count < 2 * ENTRIES_PER_FILE + 5; count++) {
      writer.transaction(1, 'aborted', false)
      if (count === ENTRIES_PER_FILE + 5) writer.end(2, false)
    }
    writer.transaction(1, 'last', true)
  }

  it('moves old entries to files, and deletes those with the records', async () => {
    const { world, log, writer } = await open()
    abortMany(writer)
    await log.flush()
    log.transactions?.committedBelow(log.flushedOffset)
    await log.checkpoint()
    expect(await filesOf(world, '.aborted')).toHaveLength(2)
    expect((await readWhole(world.files, (await filesOf(world, '.snapshot'))[0] as string)).length).toBeLessThan(1000)
    expect(valuesOf(await committedRecords(log, { endOffset: 3, maxBytes: 1 }))).toEqual(['first'])
    expect(valuesOf(await kafkaCommittedRecords(log))).toEqual(['first', 'last'])
    await log.deleteRecordsBefore(3 * ENTRIES_PER_FILE).then(() => log.checkpoint())
    expect(await filesOf(world, '.aborted')).toHaveLength(1)
    expect(valuesOf(await committedRecords(log))).toEqual(['last'])
  })

  it.each([
    ['missing', (files: MemoryFiles, path: string) => files.remove(path)],
    ['corrupt', (files: MemoryFiles, path: string) => flipBit(files, path, 100)],
  ])('fails reads while a file is %s, and is rebuilt at the next start', async (_state, damage) => {
    const { world, dir, log, writer } = await open()
    abortMany(writer)
    await log.flush().then(() => log.checkpoint())
    await damage(world.files, (await filesOf(world, '.aborted'))[0] as string)
    await expect(committedRecords(log)).rejects.toMatchObject({ code: 'CORRUPT_LOG', message: expect.stringContaining('Restart the node') })
    await dir.close()
    expect(await problemsOf(world)).toEqual(['repairable: is missing or damaged'])
    expect(valuesOf(await committedRecords((await open(undefined, world)).log))).toEqual(['first', 'last'])
    expect(await problemsOf(world)).toEqual([])
  })

  it('is rebuilt in memory while the disk is full', async () => {
    const { world, dir, writer } = await open()
    abortMany(writer)
    await dir.close()
    for (const path of await filesOf(world, '.aborted')) await world.files.remove(path)
    world.files.capacityBytes = world.files.usedBytes + 2000
    expect(valuesOf(await committedRecords((await open(undefined, world)).log))).toEqual(['first', 'last'])
  })
})

describe('compaction', () => {
  it('does not expose aborted records to a read that it overtakes', async () => {
    const [started, resumed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    let isArmed = false
    const pause = async (operation: string): Promise<void> => {
      if (!isArmed || operation !== 'read') return
      isArmed = false
      started.resolve()
      await resumed.promise
    }
    const { world, log, writer } = await open(compactedConfig(), createWorld(new MemoryFiles({ pause })))
    writer.transaction(1, 'aborted', false)
    writer.transaction(1, 'committed', true)
    await log.flush().then(() => roll(log, world))
    isArmed = true
    const reading = committedRecords(log)
    await started.promise
    await compact(log, world).then(() => log.checkpoint())
    expect(await log.findAborted(0, log.logEndOffset)).toEqual([])
    resumed.resolve()
    expect(valuesOf(await reading)).toEqual(['committed'])
  })

  it('does not remove a marker that is newer than the snapshot, which an interrupted truncation can leave', async () => {
    const config = compactedConfig()
    const { world, log, writer } = await open(config)
    writer.write(1, 'aborted')
    await log.flush().then(() => log.checkpoint())
    const oldCheckpoint = await readWhole(world.files, `${PARTITION}/checkpoint.json`)
    writer.end(1, false)
    writer.transaction(1, 'committed', true)
    await log.flush().then(() => roll(log, world))
    writer.transaction(2, 'later', true)
    await log.flush()
    await overwrite(world.files, `${PARTITION}/checkpoint.json`, oldCheckpoint)
    const restarted = await open(config, crashed(world))
    await compact(restarted.log, restarted.world)
    expect(valuesOf(await committedRecords((await open(config, crashed(restarted.world))).log))).toEqual(['committed', 'later'])
  })

  it('applies an outcome only after its marker is durable', async () => {
    let onCall = async (_operation: string): Promise<void> => {}
    const files = new MemoryFiles({ pause: (operation) => onCall(operation) })
    const { world, log, writer } = await open(compactedConfig({ durability: 'none' }), createWorld(files))
    writer.write(1, 'a')
    await log.flush().then(() => roll(log, world))
    // Stall one write, so that the marker is still queued behind it when compaction starts.
    const stalled = Promise.withResolvers<void>()
    const flushedAfterSwap: number[] = []
    let turnsLeft = 50
    onCall = async (operation) => {
      if (log.compactor.sparseBelow > 0) flushedAfterSwap.push(log.flushedOffset)
      if (operation !== 'write' || turnsLeft < 50) return
      stalled.resolve()
      while (turnsLeft-- > 0) await new Promise(setImmediate)
    }
    writer.write(1, 'b')
    await stalled.promise
    writer.end(1, true)
    await compact(log, world, { highWatermark: log.logEndOffset })
    expect(flushedAfterSwap[0]).toBe(log.logEndOffset)
  })
})

describe('the producer snapshot', () => {
  it('has version 2 until the first transactional batch, and version 3 afterwards', async () => {
    const { world, log, writer } = await open()
    const version = async (): Promise<number> => {
      await log.flush().then(() => log.checkpoint())
      return (await readWhole(world.files, (await filesOf(world, '.snapshot'))[0] as string)).readInt16BE(0)
    }
    await put(log, 'plain', { producer: { id: 1, epoch: 0, baseSequence: 0 } })
    expect([await version(), log.transactions]).toEqual([2, undefined])
    writer.write(2, 'a')
    expect(await version()).toBe(3)
  })
})

describe('offline tools', () => {
  async function closedLog(committed: boolean): Promise<TestWorld> {
    const { world, dir, log, writer } = await open()
    await put(log, 'plain')
    writer.transaction(1, 'a', committed)
    writer.transaction(1, 'b', true)
    writer.write(2, 'open')
    await dir.close()
    return world
  }

  it('dump the transactional batches and markers', async () => {
    const items = await Array.fromAsync(dumpSegment((await closedLog(false)).files, FIRST_SEGMENT))
    const roles = items.map((item) => item.kind === 'batch' && transactionRole(item.batch))
    expect(roles).toEqual([undefined, 'records', 'abort', 'records', 'commit', 'records'])
  })

  it.each([
    ['aborted', false, () => closedLog(true)],
    ['committed', true, () => closedLog(false)],
  ])('find a snapshot that does not list a transaction as %s', async (outcome, committed, other) => {
    const world = await closedLog(committed)
    expect(await problemsOf(world)).toEqual([])
    const [path = ''] = await filesOf(world, '.snapshot')
    await overwrite(world.files, path, await readWhole((await other()).files, path))
    expect(await problemsOf(world)).toEqual([expect.stringContaining(`transaction of producer 1 at offset 1 as ${outcome}`)])
  })

  it('find a snapshot that has forgotten an open transaction', async () => {
    const world = await closedLog(true)
    await overwrite(world.files, (await filesOf(world, '.snapshot'))[0] as string, new ProducerState().serialize(0))
    expect(await problemsOf(world)).toEqual([expect.stringContaining('transaction of producer 2 at offset 5 as open')])
  })

  it('find a control batch that is not a marker, and a gap inside a transaction', async () => {
    const { world, dir, log, writer } = await open()
    const control = placed(batchFrom(undefined, [['k', 'v']]), -1, 0)
    control.writeInt16BE(0x20, AT.attributes)
    updateChecksum(control, 0)
    log.appendAsFollower(control, 0)
    writer.write(1, 'a')
    log.appendAsFollower(placed(batchFrom(undefined, [['k', 'v']]), -1, 5), 0, 5)
    await dir.close()
    expect(await problemsOf(world)).toEqual([
      'damage: the control batch at offset 0 is not a transaction marker',
      'damage: offsets 2 to 4 are missing while the transaction that starts at offset 1 is open',
    ])
  })
})

it.each([
  ['orders', 3],
  ['__queue_state', 1],
])('the first compaction of %s keeps %i of three markers', async (topic, count) => {
  const world = createWorld()
  const dir = await openDir(world)
  const log = await dir.openLog({ topic, topicId: TOPIC_ID, partition: 0, config: compactedConfig({ segmentBytes: 1 << 20 }) })
  const writer = new TransactionWriter(log)
  for (const value of ['a', 'b', 'c']) writer.transaction(1, value, true)
  await log.flush()
  await roll(log, world)
  await compact(log, world)
  const batches = (await log.read(0, 1 << 20, log.logEndOffset)).flatMap(splitBatches)
  expect(batches.filter((batch) => readMarker(batch) !== undefined)).toHaveLength(count)
  await dir.close()
})
