/**
 * Generates the disk states (images) that a crash at one point can leave.
 *
 * Synced data always survives. Each unsynced 512-byte sector survives or not, regardless of the write order. A file may have grown without
 * its data, or kept its old size. A prefix of each directory's creates, renames and removals survives.
 *
 * The sequence of these decisions is called a tape. All tapes are tried if there are few; otherwise a random sample is. The two extremes
 * (all unsynced changes survive, or none) are always included.
 */
import type { MemoryFiles } from '../../testing/memory-files.ts'
import type { Chance } from '../support/random.ts'

/** The decisions about which unsynced changes survive a crash. They identify one of the disk states that the crash can leave. */
export type Tape = readonly number[]

export interface Image {
  readonly files: MemoryFiles
  readonly tape: Tape
}

const noPause = (): Promise<void> => Promise.resolve()

/** Builds one disk state after a crash. `decide` picks one of `ways` alternatives for each decision about what survives. */
function imageOf(files: MemoryFiles, decide: (ways: number) => number, pause = noPause): Image & { readonly ways: readonly number[] } {
  const tape: number[] = []
  const ways: number[] = []
  const take = (count: number): number => {
    const decision = decide(count)
    tape.push(decision)
    ways.push(count)
    return decision
  }
  const survivor = files.imageAfterCrash(
    {
      keep: () => take(2) === 1,
      keepSize: () => take(2) === 1,
      keepNames: (count) => (count === 0 ? 0 : take(count + 1)),
    },
    pause,
  )
  return { files: survivor, tape, ways }
}

/** Returns a random one of the disk states that a crash now could leave. `pause` is called before each file system call on the result. */
export function chooseImage(files: MemoryFiles, chance: Chance, pause: () => Promise<void>): MemoryFiles {
  return imageOf(files, byChance(chance), pause).files
}

/** Yields at most `countMax` of the disk states that a crash now could leave, starting with the two extremes. */
export function* imagesOf(files: MemoryFiles, countMax: number, chance: Chance): Generator<Image> {
  yield imageOf(files, (ways) => ways - 1)
  yield imageOf(files, () => 0)
  if (countMax <= 2) return
  const all = [...allTapes(files, countMax)]
  if (all.length < countMax) {
    yield* all
    return
  }
  for (let n = 2; n < countMax; n++) yield imageOf(files, byChance(chance))
}

/**
 * Returns a function that decides randomly what survives. Each image gets its own survival probability, because disks write back at
 * different speeds.
 */
function byChance(chance: Chance): (ways: number) => number {
  const inclination = chance()
  return (ways) => (ways === 2 ? Number(chance() < inclination) : Math.floor(chance() * ways))
}

/** Yields the disk state for every combination of survival decisions, in lexicographic order, and stops after `countMax`. */
function* allTapes(files: MemoryFiles, countMax: number): Generator<Image> {
  let wanted: number[] = []
  for (let n = 0; n < countMax; n++) {
    let at = 0
    const image = imageOf(files, () => wanted[at++] ?? 0)
    yield image
    // Increment the last decision that has an alternative left, and reset the decisions after it.
    const next = image.tape.findLastIndex((decision, place) => decision + 1 < (image.ways[place] ?? 0))
    if (next < 0) return
    wanted = [...image.tape.slice(0, next), (image.tape[next] ?? 0) + 1]
  }
}
