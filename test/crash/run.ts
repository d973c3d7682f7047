/** Runs a workload on one log, simulates a power loss at every file system call, and checks the resulting disk states (images). */
import type { MemoryFiles } from '../../testing/memory-files.ts'
import { createWorld, ManualTime, openDir, openOrders } from '../log/support.ts'
import { streamOf } from '../support/random.ts'
import { checkImage } from './check.ts'
import type { Expected } from './expected.ts'
import { imagesOf } from './images.ts'
import { LogAtWork } from './log-at-work.ts'

export interface CrashRun {
  readonly seed: number
  /** Number of crash points (file system calls). */
  readonly moments: number
  /** Number of distinct disk states that were opened. */
  readonly images: number
  /** How many of the opened disk states come from a second crash, during recovery. */
  readonly secondImages: number
  readonly failure: Error | undefined
}

export interface CrashOptions {
  readonly seed: number
  readonly steps?: number
  /** Maximum number of disk states to check for each simulated crash. */
  readonly imagesPerMoment?: number
}

/** For every nth disk state, the test also simulates crashes during its recovery. */
const SECOND_EVERY = 40

const SECOND_IMAGES_PER_MOMENT = 3

interface CapturedImage {
  readonly files: MemoryFiles
  readonly expected: Expected
  readonly place: string
}

export async function runCrashes({ seed, steps = 40, imagesPerMoment = 8 }: CrashOptions): Promise<CrashRun> {
  const chance = streamOf(seed, 'images')
  const imageSet = new ImageSet()
  const log = new LogAtWork(seed, (files, expected) => {
    imageSet.moments++
    for (const { files: image, tape } of imagesOf(files, imagesPerMoment, chance))
      imageSet.add(image, expected, `call ${imageSet.moments}, tape ${tape.join('')}`)
  })
  const counts = { images: 0, secondImages: 0 }
  let failure: Error | undefined
  try {
    await log.work(steps)
    for (const [at, taken] of imageSet.taken.entries()) {
      if (at % SECOND_EVERY === 0) counts.secondImages += await recoverTwice(taken, chance)
      await verify(taken)
      counts.images++
    }
  } catch (error) {
    failure = error instanceof Error ? error : new Error(String(error))
  }
  return { seed, moments: imageSet.moments, images: counts.images + counts.secondImages, secondImages: counts.secondImages, failure }
}

/** Simulates a power loss at every file system call of the recovery. Returns the number of images checked. */
async function recoverTwice({ files, expected, place }: CapturedImage, chance: () => number): Promise<number> {
  const imageSet = new ImageSet()
  const copy: MemoryFiles = files.imageAfterCrash({ keep: () => true }, () => {
    imageSet.moments++
    for (const { files: image, tape } of imagesOf(copy, SECOND_IMAGES_PER_MOMENT, chance))
      imageSet.add(image, expected, `${place}; then call ${imageSet.moments} of the recovery, tape ${tape.join('')}`)
    return Promise.resolve()
  })
  const dir = await openDir(createWorld(copy, new ManualTime(expected.nowMs)), { openFilesMax: 4 })
  await openOrders(dir, expected.config)
  for (const taken of imageSet.taken) await verify(taken)
  return imageSet.taken.length
}

async function verify({ files, expected, place }: CapturedImage): Promise<void> {
  try {
    await checkImage(files, expected)
  } catch (error) {
    throw new Error(`${place}: ${error instanceof Error ? error.message : String(error)}`, { cause: error })
  }
}

/** Collects the disk states to check, skipping any whose contents and expected recovery equal those of an earlier one. */
class ImageSet {
  moments = 0
  readonly taken: CapturedImage[] = []
  readonly #known = new Set<string>()

  add(files: MemoryFiles, expected: Expected, place: string): void {
    const { durable, startMin, startMax, records, history, mayBeClean } = expected
    const key = `${files.digest()} ${durable} ${startMin} ${startMax} ${history.length} ${records.at(-1)?.epoch} ${mayBeClean}`
    if (this.#known.has(key)) return
    this.#known.add(key)
    this.taken.push({ files, expected, place })
  }
}
