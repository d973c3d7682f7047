/**
 * Fuzz target for the recovery of a partition after its node was killed. One file is either corrupt, or has wrong contents and a valid
 * checksum.
 */
import * as fc from 'fast-check'
import { type Checkpoint, parseCheckpoint, serializeCheckpoint } from '../../../log/checkpoint.ts'
import { CHECKPOINT_FILE, LEADER_EPOCHS_FILE, LOG_SUFFIX, PARTITION_FILE, SNAPSHOT_SUFFIX } from '../../../log/file-names.ts'
import { verifyPartition } from '../../../log/tools/verify.ts'
import { type Chance, pick } from '../../support/random.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { recordsOf } from '../../log/compaction-support.ts'
import { batchOf, configOf, contentOf, createWorld, openDir, openOrders, overwrite, PARTITION, put, readWhole } from '../../log/support.ts'
import { committedRecords, TransactionWriter } from '../../log/transaction-support.ts'
import { repairEpochs, repairJson, repairSegment, repairSnapshot } from '../checksums.ts'
import { must, type Target } from '../target.ts'

const CONFIG = configOf({ segmentBytes: 640, indexIntervalBytes: 200 })

const PLAIN_COUNT = 6
/** Two transactions of one record and a marker each, and a last record in another leader epoch. */
const LOG_END = PLAIN_COUNT + 5

/**
 * Builds the data directory of a killed node, with a partition of three segments. It has few records, because each execution reads them
 * several times.
 */
async function killedNode(): Promise<MemoryFiles> {
  const world = createWorld()
  const log = await openOrders(await openDir(world), CONFIG)
  const writer = new TransactionWriter(log)
  writer.transaction(2, 'aborted', false)
  for (let i = 0; i < PLAIN_COUNT; i++) await put(log, `${i} ${'x'.repeat(120)}`, { producer: { id: 1, epoch: 0, baseSequence: i } })
  writer.transaction(2, 'committed', true)
  log.append(batchOf(['last'], { producer: { id: 1, epoch: 0, baseSequence: PLAIN_COUNT } }), { leaderEpoch: 3 })
  await log.flush()
  return world.files.crash(() => true)
}

/** Checksum repair functions by file name suffix. */
const REPAIRS: readonly (readonly [string, (content: Buffer) => Buffer])[] = [
  [CHECKPOINT_FILE, repairJson],
  [LEADER_EPOCHS_FILE, repairEpochs],
  [SNAPSHOT_SUFFIX, repairSnapshot],
  [LOG_SUFFIX, repairSegment],
]

/**
 * Returns a plausible but wrong variant of the checkpoint `truth`, which byte mutations rarely produce. Some numbers are replaced by an
 * adjacent value, a boundary value or another number of the checkpoint, and segments may be omitted.
 */
export function lieAbout(truth: Checkpoint, chance: Chance): Checkpoint {
  const numbers = [
    truth.logStartOffset,
    truth.recoveryOffset,
    ...truth.segments.flatMap(({ baseOffset, sizeBytes }) => [baseOffset, sizeBytes]),
  ]
  const perhaps = (value: number): number =>
    chance() < 0.85 ? value : Math.max(0, pick(chance, [value - 1, value + 1, pick(chance, numbers), 0, Number.MAX_SAFE_INTEGER]))
  const { cleanOffset, sparseBelow, tombstonesUntilMs } = truth.compaction
  return {
    logStartOffset: perhaps(truth.logStartOffset),
    recoveryOffset: perhaps(truth.recoveryOffset),
    activeSinceMs: perhaps(truth.activeSinceMs),
    segments: truth.segments
      .filter(() => chance() < 0.95)
      .map(({ baseOffset, sizeBytes, generation }) => ({
        baseOffset: perhaps(baseOffset),
        sizeBytes: perhaps(sizeBytes),
        generation: perhaps(generation),
      })),
    compaction: { cleanOffset: perhaps(cleanOffset), sparseBelow: perhaps(sparseBelow), tombstonesUntilMs: perhaps(tombstonesUntilMs) },
  }
}

/**
 * Recovers a partition in which one file has been replaced. The first byte of the fuzz input selects the file, and the rest is its new
 * content.
 */
class KilledPartition {
  #files = new MemoryFiles()
  #names: readonly string[] = []
  #checkpoint: Checkpoint | undefined

  async open(): Promise<void> {
    this.#files = await killedNode()
    this.#names = (await this.#files.list(PARTITION)).filter((name) => name !== PARTITION_FILE).sort()
    this.#checkpoint = parseCheckpoint(await readWhole(this.#files, `${PARTITION}/${CHECKPOINT_FILE}`), CHECKPOINT_FILE)
  }

  seeds(): Promise<Buffer[]> {
    return Promise.all(
      this.#names.map(async (name, at) => Buffer.concat([Buffer.from([at]), await readWhole(this.#files, `${PARTITION}/${name}`)])),
    )
  }

  /** The file that an input changes. */
  #nameOf(input: Buffer): string {
    return this.#names[(input[0] ?? 0) % this.#names.length] as string
  }

  repair(input: Buffer): Buffer {
    const name = this.#nameOf(input)
    const repair = REPAIRS.find(([end]) => name.endsWith(end))?.[1]
    return repair === undefined ? input : Buffer.concat([input.subarray(0, 1), repair(input.subarray(1))])
  }

  /** Generates a well-formed but wrong checkpoint. */
  fresh(chance: Chance): Buffer {
    must(this.#checkpoint !== undefined, 'the partition is open')
    return Buffer.concat([Buffer.from([this.#names.indexOf(CHECKPOINT_FILE)]), serializeCheckpoint(lieAbout(this.#checkpoint, chance))])
  }

  async run(input: Buffer): Promise<void> {
    const world = createWorld(this.#files.copy())
    const changed = this.#nameOf(input)
    await overwrite(world.files, `${PARTITION}/${changed}`, input.subarray(1))
    await verifyPartition(world.files, PARTITION)
    const log = await openOrders(await openDir(world), CONFIG)
    must(log.logStartOffset <= log.logEndOffset, 'a log does not end before it begins')
    must(changed.endsWith(LOG_SUFFIX) || log.logEndOffset === LOG_END, `whole records are not cut off, whatever ${changed} says`)
    // Read the whole log. Offsets must be consecutive unless the checkpoint's `sparseBelow` says that compaction may have left gaps.
    await (log.compactor.sparseBelow > log.logStartOffset ? recordsOf(log) : contentOf(log))
    await committedRecords(log)
    must((await put(log, 'more')) >= 0, 'what was opened takes records')
  }
}

const killed = new KilledPartition()

export const recoveryTargets: readonly Target[] = [
  {
    name: 'recovery',
    what: 'a partition after a kill with one file changed: checked (verifyPartition), opened (recoverLog), read and written',
    isWhole: true,
    open: () => killed.open(),
    seeds: async (seed) => [
      ...(await killed.seeds()),
      ...(await fc.sample(fc.uint8Array({ maxLength: 64 }), { seed, numRuns: 10, noGlobalPlugins: true })).map((array) =>
        Buffer.from(array),
      ),
    ],
    repair: (input) => killed.repair(input),
    fresh: (chance) => killed.fresh(chance),
    run: (input) => killed.run(input),
    // Allow extra memory, because every record and every file system call allocates, regardless of the input size.
    outputBytesMax: 64 * 1024,
    weight: 0.004,
  },
]
