import { describe, expect, it } from 'vitest'
import { verifyPartition } from '../../log/tools/verify.ts'
import {
  codecOf,
  readAttributes,
  readBatchHeader,
  readLastOffset,
  readRecordCount,
  updateChecksum,
} from '../../protocol/records/batch-header.ts'
import { readDeleteHorizon } from '../../protocol/records/batch-rewrite.ts'
import { COMPRESSIONS } from '../../protocol/compression/compression.ts'
import { streamOf } from '../support/random.ts'
import { batchesOf, compact, compactedConfig, keyedBatch, putAll, putKeyed, recordsOf, roll, textsOf } from './compaction-support.ts'
import { crashed, createWorld, openDir, openOrders, PARTITION, type TestWorld } from './support.ts'

const BIG = 'x'.repeat(250)

async function openFresh(config = compactedConfig(), world: TestWorld = createWorld()) {
  const dir = await openDir(world)
  const log = await openOrders(dir, config)
  return { world, dir, log }
}

/** A log with one batch per record, all in sealed segments. */
async function filled(...texts: readonly string[]) {
  const opened = await openFresh()
  await putAll(opened.log, ...texts)
  await roll(opened.log, opened.world)
  return opened
}

const namesIn = async (world: TestWorld): Promise<string[]> => (await world.files.list(PARTITION)).filter((name) => /^\d/.test(name)).sort()

describe('compaction', () => {
  it('keeps the newest record of each key, at its offset, and everything in the active segment', async () => {
    const { log, world } = await filled('a=1', 'b=1', 'a=2', 'c=1', 'b=2')
    await putAll(log, 'a=3', 'a=4')
    await compact(log, world)
    expect(await textsOf(log)).toEqual(['2 a=2', '3 c=1', '4 b=2', '5 a=3', '6 a=4'])
    expect(log.logEndOffset).toBe(7)
    const { findings } = await verifyPartition(world.files, PARTITION)
    expect(findings.filter(({ severity }) => severity === 'damage')).toEqual([])
  })

  it('copies batches unchanged while its write buffer grows, fills up and is bypassed', async () => {
    const { log, world } = await openFresh(compactedConfig({ segmentBytes: 16_000_000, maxMessageBytes: 2_000_000 }))
    await putAll(log, 'k0=obsolete')
    for (const [n, bytes] of [1, 1000, 10, 50_000, 600_000, 600_000, 1_100_000, 1].entries())
      await putKeyed(log, [[`k${n}`, `${n}`.repeat(bytes)]])
    await roll(log, world)
    const kept = Buffer.concat(await batchesOf(log, 1))
    await compact(log, world)
    expect((await recordsOf(log))[0]?.offset).toBe(1)
    expect(Buffer.concat(await batchesOf(log, 1)).equals(kept)).toBe(true)
  })

  it('finds the next record after a removed one, by offset and by time', async () => {
    const { log, world } = await openFresh()
    for (let n = 0; n < 8; n++) await putKeyed(log, [[n === 4 ? 'x' : 'a', `${n}`]], { timestampMs: 1000 * n })
    await roll(log, world)
    await compact(log, world)
    expect(await textsOf(log)).toEqual(['4 x=4', '7 a=7'])
    for (let offset = 0; offset < 8; offset++) expect((await recordsOf(log, offset))[0]?.offset).toBe(offset <= 4 ? 4 : 7)
    expect(await log.offsetForTimestamp(3000, 8)).toEqual({ offset: 4, timestampMs: 4000 })
    expect(await log.offsetForTimestamp(4001, 8)).toEqual({ offset: 7, timestampMs: 7000 })
    expect(await log.offsetOfMaxTimestamp(8)).toEqual({ offset: 7, timestampMs: 7000 })
    expect(await log.offsetForTimestamp(7001, 8)).toBeUndefined()
  })

  it('preserves the offsets, timestamps, headers and producer of the records in a batch', async () => {
    const { log, world } = await openFresh()
    const producer = { id: 9, epoch: 1, baseSequence: 0 }
    await putKeyed(
      log,
      [
        ['a', '1'],
        ['b', '1'],
        ['c', '1'],
        ['d', '1'],
      ],
      { timestampMs: 500, producer },
    )
    await putKeyed(
      log,
      [
        ['b', '2'],
        ['d', '2'],
      ],
      { timestampMs: 900, producer: { ...producer, baseSequence: 4 } },
    )
    await roll(log, world)
    await compact(log, world)
    const [first] = await batchesOf(log)
    expect(readBatchHeader(first as Buffer)).toMatchObject({
      baseOffset: 0,
      lastOffset: 3,
      recordCount: 2,
      baseTimestamp: 500,
      maxTimestamp: 502,
      producerId: 9,
      producerEpoch: 1,
      baseSequence: 0,
    })
    expect((await recordsOf(log)).map(({ offset, key, timestampMs }) => [offset, key, timestampMs])).toEqual([
      [0, 'a', 500],
      [2, 'c', 502],
      [4, 'b', 900],
      [5, 'd', 901],
    ])
  })

  it.each(COMPRESSIONS)('preserves %s compression', async (compression) => {
    const { log, world } = await openFresh()
    for (let n = 0; n < 4; n++)
      await putKeyed(
        log,
        [
          ['a', `${n}${BIG}`],
          [`k${n}`, BIG],
        ],
        { compression },
      )
    await roll(log, world)
    const before = await recordsOf(log)
    await compact(log, world)
    const newest = before.filter(({ key, offset }) => !before.some((other) => other.key === key && other.offset > offset))
    expect(await recordsOf(log)).toEqual(newest)
    for (const batch of await batchesOf(log))
      if (readRecordCount(batch) > 0) expect(COMPRESSIONS[codecOf(readAttributes(batch))]).toBe(compression)
  })

  it('keeps keyless records written before the topic was compacted', async () => {
    const { log, world } = await openFresh(compactedConfig({ cleanupPolicy: 'delete' }))
    await putKeyed(log, [
      [null, 'free'],
      ['a', '1'],
    ])
    await putKeyed(log, [
      ['a', '2'],
      [null, 'also free'],
    ])
    log.configure(compactedConfig())
    await roll(log, world)
    await compact(log, world)
    expect(await textsOf(log)).toEqual(['0 =free', '2 a=2', '3 =also free'])
  })

  it('skips records at or above the high watermark, and records younger than the compaction lag', async () => {
    const { log, world } = await openFresh(compactedConfig({ segmentBytes: 300, minCompactionLagMs: 5000 }))
    const start = world.time.nowMs
    for (let n = 0; n < 12; n++) await putKeyed(log, [['a', `${n}${BIG}`]], { timestampMs: start + n * 1000 })
    await compact(log, world, { highWatermark: 6 })
    const offsets = async (): Promise<number[]> => (await recordsOf(log)).map(({ offset }) => offset)
    expect(await offsets()).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11])
    world.time.advance(9500)
    await compact(log, world, { highWatermark: 3 })
    expect(await offsets()).toEqual([2, 3, 4, 5, 6, 7, 8, 9, 10, 11])
    await compact(log, world)
    expect(await offsets()).toEqual([4, 5, 6, 7, 8, 9, 10, 11])
  })

  it('counts the lag of records with old timestamps from their append', async () => {
    const { log, world } = await openFresh(compactedConfig({ segmentBytes: 300, minCompactionLagMs: 5000 }))
    for (let n = 0; n < 3; n++) await putKeyed(log, [['a', `${n}${BIG}`]], { timestampMs: 1000 })
    await compact(log, world)
    expect(await recordsOf(log)).toHaveLength(3)
    world.time.advance(5000)
    await compact(log, world)
    expect(await recordsOf(log)).toHaveLength(2)
  })

  it('merges small compacted segments into larger ones', async () => {
    const { log, world } = await openFresh()
    for (let n = 0; n < 30; n++) await putKeyed(log, [[`k${n % 4}`, `${n}${'x'.repeat(100)}`]])
    await roll(log, world)
    const before = log.describe()
    await compact(log, world)
    await compact(log, world)
    const after = log.describe()
    expect([before.segmentCount, after.segmentCount]).toEqual([11, 3])
    expect(after.sizeBytes).toBeLessThan(before.sizeBytes / 5)
    expect((await recordsOf(log)).map(({ offset }) => offset)).toEqual([26, 27, 28, 29])
  })

  it('leaves a segment alone in which nothing is superseded', async () => {
    const { log, world } = await openFresh(compactedConfig({ segmentBytes: 300 }))
    await putAll(log, `a=${BIG}`, `b=${BIG}`, `c=${BIG}`, `c=${BIG}`, `c=${BIG}`)
    await roll(log, world)
    await compact(log, world)
    expect((await namesIn(world)).filter((name) => name.endsWith('.log'))).toEqual([
      '00000000000000000000.log',
      '00000000000000000001.log',
      '00000000000000000004.log',
      '00000000000000000005.log',
    ])
    expect(await textsOf(log)).toEqual([`0 a=${BIG}`, `1 b=${BIG}`, `4 c=${BIG}`])
  })

  it('works through several passes when the keys do not fit into memory, within that memory', async () => {
    const { log, world } = await openFresh(compactedConfig({ segmentBytes: 4096 }))
    for (let round = 0; round < 3; round++)
      for (let n = 0; n < 100; n += 4)
        await putKeyed(
          log,
          [0, 1, 2, 3].map((more) => [`key ${n + more}`, `${round}`] as const),
        )
    await roll(log, world)
    const counts = await compact(log, world, { memoryBytes: 27 * 20 })
    expect(counts.passCount).toBeGreaterThan(10)
    expect((await recordsOf(log)).map(({ offset, value }) => [offset, value])).toEqual(
      Array.from({ length: 100 }, (_, n) => [200 + n, '2']),
    )
  })

  it.each([
    { seed: 1, recordCount: 6000, isOnePass: true },
    { seed: 2, recordCount: 6000, isOnePass: true },
    // The bitmap covers 8,192 offsets.
    { seed: 3, recordCount: 20_000, isOnePass: false },
  ])(
    'keeps the newest of $recordCount records with a map for a fraction of the keys (seed $seed)',
    async ({ seed, recordCount, isOnePass }) => {
      const { log, world } = await openFresh(compactedConfig({ segmentBytes: 32 * 1024 }))
      const chance = streamOf(seed, 'records')
      const newest = new Map<string, string>()
      let counts = { passCount: 0, writtenBytes: 0 }
      for (let offset = 0; offset < recordCount; offset += 100) {
        const records = Array.from({ length: 100 }, () => [`k${Math.floor(chance() * 3000)}`, chance() < 0.1 ? null : 'v'] as const)
        for (const [at, [key, value]] of records.entries()) newest.set(key, `${offset + at} ${key}${value === null ? '' : '=v'}`)
        await putKeyed(log, records, { compression: offset % 300 === 0 ? 'gzip' : 'none' })
        // The second compaction starts with a clean section.
        if (offset !== 1000 && offset !== recordCount - 100) continue
        await roll(log, world)
        counts = await compact(log, world, { memoryBytes: 16 * 1024 })
      }
      expect(await textsOf(log)).toEqual([...newest.values()].sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10)))
      expect(counts.passCount === 1).toBe(isOnePass)
      expect(counts.writtenBytes <= log.describe().sizeBytes).toBe(isOnePass)
    },
  )

  it('reads only the earlier records again when the key map is full', async () => {
    const { log, world } = await openFresh(compactedConfig({ segmentBytes: 1 << 20 }))
    for (let offset = 0; offset < 2200; offset += 100)
      await putKeyed(
        log,
        Array.from({ length: 100 }, (_, at) => [`k${offset + at}`, 'v'] as const),
      )
    await roll(log, world)
    const { readBytes } = await compact(log, world, { memoryBytes: 16 * 1024 })
    // The map holds just under a third of the keys. Two whole reads, and a third and two thirds for the full maps after the first.
    expect(readBytes).toBeLessThan(3 * log.describe().sizeBytes)
  })

  it('resumes where it stopped, scanning only newer records for keys', async () => {
    const { log, world, dir } = await filled('a=1', 'b=1', 'a=2')
    await compact(log, world)
    expect(await log.compactor.dirtyRatioIfDue(log.flushedOffset)).toBeUndefined()
    await dir.close()
    const again = await openFresh(compactedConfig(), world)
    expect(await again.log.compactor.dirtyRatioIfDue(3)).toBeUndefined()
    await putAll(again.log, 'b=2')
    await roll(again.log, world)
    expect(await again.log.compactor.dirtyRatioIfDue(4)).toBeGreaterThan(0)
    await compact(again.log, world)
    expect(await textsOf(again.log)).toEqual(['2 a=2', '3 b=2'])
  })
})

describe('an empty batch is retained', () => {
  it('if it is the last batch, to preserve the log end offset', async () => {
    const { log, world } = await openFresh()
    await putKeyed(log, [['a', '1']])
    await putKeyed(log, [['a', null]])
    await roll(log, world)
    await compact(log, world)
    world.time.advance(60_001)
    await compact(log, world)
    expect(await recordsOf(log)).toEqual([])
    expect((await batchesOf(log)).map((batch) => readLastOffset(batch)).at(-1)).toBe(1)
    const again = await openOrders(await openDir(crashed(world)), compactedConfig())
    expect(again.logEndOffset).toBe(2)
    expect((await batchesOf(again)).length).toBeGreaterThan(0)
  })

  it('if its producer may retry it, so that sequences survive a rebuild from the log', async () => {
    const { log, world, dir } = await openFresh()
    const batchAt = (n: number): Promise<Buffer> => keyedBatch([['a', `${n}`]], { producer: { id: 5, epoch: 0, baseSequence: n } })
    for (let n = 0; n < 9; n++) log.append(await batchAt(n), { leaderEpoch: 0 })
    await log.flush()
    await roll(log, world)
    await compact(log, world)
    expect((await recordsOf(log)).map(({ offset }) => offset)).toEqual([8])
    await dir.close()
    for (const name of await world.files.list(PARTITION)) if (name.endsWith('.snapshot')) await world.files.remove(`${PARTITION}/${name}`)
    const again = await openFresh(compactedConfig(), world)
    for (let n = 4; n < 9; n++)
      expect(again.log.append(await batchAt(n), { leaderEpoch: 0 })).toMatchObject({ duplicate: true, baseOffset: n, lastOffset: n })
    expect(again.log.append(await batchAt(9), { leaderEpoch: 0 })).toMatchObject({ duplicate: false, baseOffset: 9 })
  })

  it('if it is the first of a leader epoch, to preserve divergence points', async () => {
    const { log, world, dir } = await openFresh()
    for (const epoch of [1, 1, 1, 4, 4, 6, 6, 6]) log.append(await keyedBatch([['a', `${epoch}`]]), { leaderEpoch: epoch })
    await log.flush()
    await roll(log, world)
    const before = log.leaderEpochs.entries
    await compact(log, world)
    expect((await recordsOf(log)).map(({ offset }) => offset)).toEqual([7])
    await dir.close()
    await world.files.remove(`${PARTITION}/leader-epoch-checkpoint`)
    const again = await openFresh(compactedConfig(), world)
    expect(again.log.leaderEpochs.entries).toEqual(before)
    expect(before).toHaveLength(3)
  })
})

describe('a tombstone', () => {
  it('deletes its key, and is removed delete.retention.ms after its first compaction', async () => {
    const { log, world } = await filled('a=1', 'b=1', 'a', 'c=1')
    await compact(log, world)
    const horizonMs = world.time.nowMs + 60_000
    expect(await textsOf(log)).toEqual(['1 b=1', '2 a', '3 c=1'])
    expect((await batchesOf(log)).map(readDeleteHorizon)).toContain(horizonMs)
    expect((await recordsOf(log)).map(({ timestampMs }) => timestampMs)).toEqual(Array.from({ length: 3 }, () => 1_800_000_000_000))
    world.time.advance(59_999)
    expect(await log.compactor.dirtyRatioIfDue(4)).toBeUndefined()
    world.time.advance(1)
    expect(await log.compactor.dirtyRatioIfDue(4)).toBe(0)
    await compact(log, world)
    expect(await textsOf(log)).toEqual(['1 b=1', '3 c=1'])
    expect(await log.compactor.dirtyRatioIfDue(4)).toBeUndefined()
  })

  it('is removed when the key is written again', async () => {
    const { log, world } = await filled('a=1', 'a', 'a=2')
    await compact(log, world)
    expect(await textsOf(log)).toEqual(['2 a=2'])
  })

  it('outlives the records it deletes, even if memory allows only one key per pass', async () => {
    const { log, world } = await filled('a=1', 'b=1', 'c=1', 'b', 'a', 'd=1')
    log.configure(compactedConfig({ deleteRetentionMs: 0 }))
    await compact(log, world, { memoryBytes: 48 })
    expect(await textsOf(log)).not.toContain('0 a=1')
    expect(await textsOf(log)).not.toContain('1 b=1')
    world.time.advance(1)
    await compact(log, world, { memoryBytes: 48 })
    expect(await textsOf(log)).toEqual(['2 c=1', '5 d=1'])
  })

  it('keeps its delete horizon when its batch is compressed or loses other records', async () => {
    const { log, world } = await openFresh()
    await putKeyed(
      log,
      [
        ['a', '1'],
        ['gone', null],
        ['b', '1'],
      ],
      { compression: 'gzip', timestampMs: 777 },
    )
    await roll(log, world)
    await compact(log, world)
    const horizonMs = world.time.nowMs + 60_000
    await putAll(log, 'a=2', 'z=1')
    await roll(log, world)
    world.time.advance(10)
    await compact(log, world)
    const tombstone = (await batchesOf(log)).find((batch) => readDeleteHorizon(batch) !== undefined) as Buffer
    expect(readDeleteHorizon(tombstone)).toBe(horizonMs)
    const left = (await recordsOf(log)).filter(({ timestampMs }) => timestampMs < 1000)
    expect(left.map(({ key, timestampMs }) => [key, timestampMs])).toEqual([
      ['gone', 778],
      ['b', 779],
    ])
  })
})

describe('a compacted topic', () => {
  it('refuses records without a key, and says why', async () => {
    const { log } = await openFresh()
    const batch = await keyedBatch([
      ['a', '1'],
      [null, '2'],
    ])
    expect(() => log.append(batch, { leaderEpoch: 0 })).toThrow(expect.objectContaining({ code: 'INVALID_RECORD', outcome: 'failed' }))
    expect(log.logEndOffset).toBe(0)
  })

  it('refuses them in compressed batches too', async () => {
    const { log } = await openFresh()
    const keyless = await keyedBatch(
      [
        ['a', '1'],
        [null, '2'],
      ],
      { compression: 'lz4' },
    )
    const sound = await keyedBatch([['a', '1']], { compression: 'lz4' })
    expect(() => log.append(keyless, { leaderEpoch: 0 })).toThrow(expect.objectContaining({ code: 'INVALID_RECORD' }))
    expect(log.append(sound, { leaderEpoch: 0 })).toMatchObject({ baseOffset: 0 })
  })

  it('rejects a batch that falsely claims to be compressed', async () => {
    const { log } = await openFresh()
    const batch = await keyedBatch([['a', BIG]], { compression: 'gzip' })
    const lies = Buffer.from(batch)
    lies.writeInt32BE(9, 57)
    lies.writeInt32BE(8, 23)
    updateChecksum(lies, 0)
    expect(() => log.append(lies, { leaderEpoch: 0 })).toThrow(expect.objectContaining({ code: 'CORRUPT_BATCH' }))
  })

  it('applies time and size retention with policy delete,compact but not with compact', async () => {
    const { log, world } = await openFresh(compactedConfig({ retentionMs: 1000, retentionBytes: 400 }))
    for (let n = 0; n < 6; n++) await putKeyed(log, [[`k${n}`, BIG]])
    world.time.advance(10_000)
    expect(await log.applyRetention(6)).toBe(0)
    log.configure(compactedConfig({ retentionMs: 1000, retentionBytes: 400, cleanupPolicy: 'delete,compact' }))
    expect(await log.applyRetention(6)).toBeGreaterThan(0)
  })

  it('is compacted when enough of it is dirty, or has been for too long', async () => {
    const { log, world } = await openFresh(compactedConfig({ minCleanableDirtyRatio: 0.5, segmentBytes: 300 }))
    for (let n = 0; n < 8; n++) await putKeyed(log, [[`k${n}`, BIG]], { timestampMs: world.time.nowMs })
    await roll(log, world)
    expect(await log.compactor.dirtyRatioIfDue(8)).toBe(1)
    await compact(log, world)
    await putKeyed(log, [['k0', BIG]], { timestampMs: world.time.nowMs })
    await roll(log, world)
    expect(await log.compactor.dirtyRatioIfDue(9)).toBeUndefined()
    log.configure(compactedConfig({ minCleanableDirtyRatio: 0.5, maxCompactionLagMs: 5000 }))
    world.time.advance(-log.config.segmentMs)
    expect(await log.compactor.dirtyRatioIfDue(9)).toBeUndefined()
    world.time.advance(log.config.segmentMs + 5001)
    expect(await log.compactor.dirtyRatioIfDue(9)).toBeGreaterThan(0)
  })

  it('rolls its active segment when the compaction lag requires it', async () => {
    const { log, world } = await openFresh(compactedConfig({ maxCompactionLagMs: 5000 }))
    await putAll(log, 'a=1')
    world.time.advance(5001)
    await log.applyRetention(1)
    expect(log.describe().segmentCount).toBe(2)
  })
})
