/**
 * Flips bits in the files of a log with transactions. A consumer that starts at any offset gets the committed records or an error, whether
 * the transaction state is loaded, rebuilt from the corrupt log, or applied by compaction.
 */
import { describe, expect, it } from 'vitest'
import { ENTRIES_PER_FILE } from '../../log/transactions/aborted-index.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { MemoryFiles } from '../../testing/memory-files.ts'
import { compact, compactedConfig, roll } from './compaction-support.ts'
import { createWorld, openDir, openOrders, overwrite, PARTITION, readWhole, type TestWorld } from './support.ts'
import { committedRecords, kafkaCommittedRecords, type ReadRecord, stableOffsetOf, TransactionWriter } from './transaction-support.ts'

const CONFIG: TopicConfig = compactedConfig({ segmentBytes: 1 << 20 })

interface Stored {
  readonly files: MemoryFiles
  readonly names: readonly string[]
  readonly committed: readonly ReadRecord[]
  readonly stableOffset: number
}

async function stored(write: (writer: TransactionWriter, nextSegment: () => Promise<void>) => unknown): Promise<Stored> {
  const world = createWorld()
  const dir = await openDir(world)
  const log = await openOrders(dir, CONFIG)
  await write(new TransactionWriter(log), () => log.flush().then(() => roll(log, world)))
  await log.flush()
  const [committed, stableOffset] = [await committedRecords(log), stableOffsetOf(log)]
  await dir.close()
  return { files: world.files, names: (await world.files.list(PARTITION)).sort(), committed, stableOffset }
}

/** The first segment ends with an abort marker and the second with an aborted batch. One producer writes all but the open transaction. */
const SMALL = await stored(async (writer, nextSegment) => {
  writer.write(1, 'aborted')
  writer.transaction(1, 'aborted too', false)
  await nextSegment()
  writer.transaction(1, 'committed', true)
  writer.write(1, 'committed', 'aborted update')
  await nextSegment()
  writer.end(1, false)
  writer.transaction(1, 'committed later', true)
  await nextSegment()
  writer.write(2, 'open')
})

/** Resolves with undefined if `work` reports corruption. */
function unlessCorrupt<T>(work: Promise<T>): Promise<T | undefined> {
  return work.catch((error: unknown) => {
    if (TidemarkError.is(error) && (error.code === 'CORRUPT_LOG' || error.code === 'CORRUPT_BATCH')) return undefined
    throw error
  })
}

/** Reads each offset on its own, so that an error at one batch does not conceal a wrong result at another. Returns the number of errors. */
async function checkReads(log: PartitionLog, { committed, stableOffset }: Stored, place: string): Promise<number> {
  let errorCount = 0
  if (stableOffsetOf(log) < stableOffset) throw new Error(`${place}: the stable offset is ${stableOffsetOf(log)}`)
  for (let from = 0; from < stableOffsetOf(log); from++) {
    const read = from % 2 === 0 ? committedRecords : kafkaCommittedRecords
    const found = await unlessCorrupt(read(log, { from, endOffset: from + 1 }))
    if (found === undefined) errorCount++
    else if (JSON.stringify(found) !== JSON.stringify(committed.filter(({ offset }) => offset === from)))
      throw new Error(`${place}: offset ${from} reads as ${JSON.stringify(found)}`)
  }
  return errorCount
}

/** Yields copies of the data directory with every `step`th bit of a file flipped. */
async function* flipped({ files }: Stored, name: string, step: number): AsyncGenerator<[world: TestWorld, place: string]> {
  const content = await readWhole(files, `${PARTITION}/${name}`)
  for (let bit = 0; bit < 8 * content.length; bit += step) {
    const world = createWorld(files.imageAfterCrash({ keep: () => true }))
    const changed = Buffer.from(content)
    changed[bit >> 3] = (changed[bit >> 3] as number) ^ (1 << (bit & 7))
    await overwrite(world.files, `${PARTITION}/${name}`, changed)
    yield [world, `bit ${bit & 7} of byte ${bit >> 3} of ${name}`]
  }
}

const openLog = async (world: TestWorld): Promise<PartitionLog> => openOrders(await openDir(world), CONFIG)
const SNAPSHOT = SMALL.names.find((name) => name.endsWith('.snapshot')) as string

/** `TIDEMARK_TEST_RUNS` flips every bit of the segments, instead of every fifth. */
const STEP = process.env.TIDEMARK_TEST_RUNS === undefined ? 5 : 1

describe('a flipped bit causes no wrong read-committed result', () => {
  it.each(['loaded', 'rebuilt', 'compacted'])('in a batch or marker, if the state is %s', async (state) => {
    let detectedCount = 0
    for (const name of SMALL.names.filter((one) => one.endsWith('.log')).slice(0, 2)) {
      for await (const [world, place] of flipped(SMALL, name, STEP)) {
        if (state === 'rebuilt') await world.files.remove(`${PARTITION}/${SNAPSHOT}`)
        const log = await unlessCorrupt(openLog(world))
        if (log !== undefined && state === 'compacted') await unlessCorrupt(compact(log, world))
        if (log === undefined || (await checkReads(log, SMALL, place)) > 0) detectedCount++
      }
    }
    expect(detectedCount).toBeGreaterThan(3000 / STEP)
  })

  it('in the producer snapshot, which is rebuilt', async () => {
    for await (const [world, place] of flipped(SMALL, SNAPSHOT, STEP)) expect(await checkReads(await openLog(world), SMALL, place)).toBe(0)
  })

  it('in a file of the aborted index, which is rebuilt', async () => {
    const large = await stored((writer) => {
      for (let count = 0; count < ENTRIES_PER_FILE + 20; count++) writer.transaction(1, `${count}`, count % 100 === 0)
    })
    for await (const [world, place] of flipped(large, large.names.find((name) => name.endsWith('.aborted')) as string, 4001 * STEP))
      expect(await committedRecords(await openLog(world)), place).toEqual(large.committed)
  })
})
