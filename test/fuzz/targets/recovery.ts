/** A partition after a kill, one of whose files is not what it was: damaged, or a lie with the right checksum. */
import fc from 'fast-check'
import { type Checkpoint, parseCheckpoint, serializeCheckpoint } from '../../../log/checkpoint.ts'
import { CHECKPOINT_FILE, LEADER_EPOCHS_FILE, LOG_SUFFIX, PARTITION_FILE, SNAPSHOT_SUFFIX } from '../../../log/file-names.ts'
import { verifyPartition } from '../../../log/verify.ts'
import { type Chance, pick } from '../../support/random.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { recordsOf } from '../../log/compaction-support.ts'
import { batchOf, configOf, contentOf, createWorld, openDir, openOrders, overwrite, PARTITION, put, readWhole } from '../../log/support.ts'
import { mendEpochs, mendJson, mendSegment, mendSnapshot } from '../checksums.ts'
import { must, type Target } from '../target.ts'

const CONFIG = configOf({ segmentBytes: 640, indexIntervalBytes: 200 })

const LOG_END = 9

/** The data directory of a node that was killed, with a partition of three segments: few records, because each of them is read several times in an execution. */
async function killedNode(): Promise<MemoryFiles> {
  const world = createWorld()
  const log = await openOrders(await openDir(world), CONFIG)
  for (let i = 0; i < LOG_END - 1; i++) await put(log, `${i} ${'x'.repeat(120)}`, { producer: { id: 1, epoch: 0, baseSequence: i } })
  log.append(batchOf(['last'], { producer: { id: 1, epoch: 0, baseSequence: LOG_END - 1 } }), { leaderEpoch: 3 })
  await log.flush()
  return world.files.crash(() => true)
}

/** By the end of a file's name. */
const MENDS: readonly (readonly [string, (content: Buffer) => Buffer])[] = [
  [CHECKPOINT_FILE, mendJson],
  [LEADER_EPOCHS_FILE, mendEpochs],
  [SNAPSHOT_SUFFIX, mendSnapshot],
  [LOG_SUFFIX, mendSegment],
]

/** `truth` with some of its numbers changed, to others that are in it, or near, and perhaps without a segment: no change of bytes gets so far often. */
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

/** The first byte says which file is changed, the rest is what it holds then. */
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

  mend(input: Buffer): Buffer {
    const name = this.#nameOf(input)
    const mend = MENDS.find(([end]) => name.endsWith(end))?.[1]
    return mend === undefined ? input : Buffer.concat([input.subarray(0, 1), mend(input.subarray(1))])
  }

  /** A checkpoint that lies. */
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
    // Below `sparseBelow`, which nothing but the checkpoint knows, offsets may be missing.
    await (log.compactor.sparseBelow > log.logStartOffset ? recordsOf(log) : contentOf(log))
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
      ...fc.sample(fc.uint8Array({ maxLength: 64 }), { seed, numRuns: 10 }).map((array) => Buffer.from(array)),
    ],
    mend: (input) => killed.mend(input),
    fresh: (chance) => killed.fresh(chance),
    run: (input) => killed.run(input),
    // Every record of the partition is an object, and so is every call to its files, however small the input is.
    outputBytesMax: 64 * 1024,
    weight: 0.004,
  },
]
