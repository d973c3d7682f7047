/**
 * Checks the disk states (crash images) that a power loss can leave in a controller's Raft store, including LevelDB's own files. The
 * store's system calls are replayed on in-memory files, with a simulated power loss after each call. Every image is copied to a real file
 * system and opened as a node would open it.
 */
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openLevelRaftStore } from '../../controller/quorum/level-raft-store.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { allOf } from '../../runtime/concurrently.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { type Chance, streamOf } from '../support/random.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { entryOf, stateOf } from '../conformance/raft-store.ts'
import { readWhole } from '../log/support.ts'
import { imagesOf } from './images.ts'
import type { Call } from './level-trace.ts'
import { NOTHING_SAVED, textOf } from './quorum-at-work.ts'

export interface LevelRun {
  /** Number of points in the trace at which a crash was simulated. */
  readonly moments: number
  /** Number of distinct disk states that were opened. */
  readonly images: number
  /** Number of disk states from which the store recovered the save that was in progress at the crash. */
  readonly withNext: number
  /** Number of disk states that the store refused to open for the one permitted reason, a missing table file (see `isOutOfOrder`). */
  readonly refused: number
}

export interface LevelOptions {
  readonly seed: number
  /** Directory to which each simulated disk state is copied, so that LevelDB can open it. */
  readonly directory: string
  readonly imagesPerMoment?: number
}

/** Number of simulated disk states that are opened concurrently. */
const CONCURRENCY = 4
/** For every nth disk state, the test also checks that the recovered store accepts another save. */
const GO_ON_EVERY = 8

const STORE = '/store'
const DATABASES = ['', '/log', '/log.end']

interface CapturedImage {
  readonly files: MemoryFiles
  /** The states that the store may recover, as text: the last acknowledged one, and the one after the save that was in progress. */
  readonly texts: readonly string[]
  readonly place: string
  readonly goesOn: boolean
  /** The LevelDB table files that existed just before the crash. The contents of each had been synced. */
  readonly tables: readonly string[]
}

/** Creates a temporary directory for simulated disk states. It is in memory if possible, because opening a store takes a dozen fsyncs. */
export function makePlace(): Promise<string> {
  return mkdtemp(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'tidemark-level-'))
}

/**
 * Replays the system calls of a store and simulates a crash after each one. Throws if a resulting disk state does not recover correctly.
 */
export async function runLevelCrashes(calls: readonly Call[], options: LevelOptions): Promise<LevelRun> {
  const counts = { moments: 0, images: 0, withNext: 0, refused: 0 }
  const images = imagesDuring(calls, options, () => counts.moments++)
  const worker = async (_: unknown, at: number): Promise<void> => {
    const place = join(options.directory, `image-${at}`)
    for await (const taken of images) {
      const found = await open(taken, place)
      counts.images++
      if (found === undefined) counts.refused++
      else if (found !== taken.texts[0]) counts.withNext++
    }
  }
  await allOf(Array.from({ length: CONCURRENCY }, worker))
  return counts
}

async function* imagesDuring(
  calls: readonly Call[],
  { seed, imagesPerMoment = 6 }: LevelOptions,
  momentPassed: () => void,
): AsyncGenerator<CapturedImage> {
  const chance: Chance = streamOf(seed, 'images')
  const known = new Set<string>()
  const texts = [NOTHING_SAVED, ...calls.flatMap((call) => (call.kind === 'acknowledged' ? [call.text] : []))]
  const disk = new Disk()
  await disk.begin()
  let acknowledged = 0
  for (const [at, call] of calls.entries()) {
    if (call.kind === 'acknowledged') acknowledged++
    else await disk.apply(call)
    momentPassed()
    const tables = await tablesOf(disk.files)
    for (const { files, tape } of imagesOf(disk.files, imagesPerMoment, chance)) {
      const key = `${files.digest()} ${acknowledged}`
      if (known.has(key)) continue
      known.add(key)
      const place = `seed ${seed}, call ${at} (${call.kind} ${'path' in call ? call.path : ''}), tape ${tape.join('')}`
      yield { files, texts: texts.slice(acknowledged, acknowledged + 2), place, tables, goesOn: known.size % GO_ON_EVERY === 0 }
    }
  }
}

/** An in-memory disk on which the system calls are replayed. */
class Disk {
  readonly files = new MemoryFiles()
  readonly #ends = new Map<string, number>()

  /** Creates the store's directory and syncs its parent, as the creator of a real store does. */
  async begin(): Promise<void> {
    await this.files.makeDirectory(STORE)
    await this.files.syncDirectory('/')
  }

  async apply(call: Exclude<Call, { readonly kind: 'acknowledged' }>): Promise<void> {
    const path = pathOf(call.path)
    switch (call.kind) {
      case 'mkdir':
        return this.files.makeDirectory(path)
      case 'open':
        if (!isDirectory(path)) this.#ends.set(path, 0)
        return
      case 'create':
        this.#ends.set(path, 0)
        return this.#change(path, 'create', (file) => file.truncate(0))
      case 'write': {
        const position = call.position ?? this.#ends.get(path) ?? 0
        this.#ends.set(path, position + call.bytes.length)
        return this.#change(path, 'readWrite', (file) => file.write([call.bytes], position))
      }
      case 'truncate':
        return this.#change(path, 'readWrite', (file) => file.truncate(call.sizeBytes))
      case 'sync':
        return isDirectory(path) ? this.files.syncDirectory(path) : this.#change(path, 'readWrite', (file) => file.datasync())
      case 'rename':
        return this.files.rename(path, pathOf(call.to))
      case 'unlink':
        return this.files.remove(path)
    }
  }

  async #change(
    path: string,
    mode: 'create' | 'readWrite',
    change: (file: Awaited<ReturnType<MemoryFiles['open']>>) => Promise<void>,
  ): Promise<void> {
    const file = await this.files.open(path, mode)
    await change(file)
    await file.close()
  }
}

function pathOf(path: string): string {
  return path === '' ? STORE : `${STORE}/${path}`
}

function isDirectory(path: string): boolean {
  return DATABASES.some((database) => path === `${STORE}${database}`)
}

async function tablesOf(files: MemoryFiles): Promise<string[]> {
  const names = await Promise.all(
    DATABASES.map(async (database) => {
      const directory = `${STORE}${database}`
      return (await files.stat(directory)) === undefined ? [] : (await files.list(directory)).map((name) => `${directory}/${name}`)
    }),
  )
  return names.flat().filter((name) => name.endsWith('.ldb'))
}

/**
 * Whether the store failed to open only because the simulated crash lost the directory entry of a table file.
 *
 * LevelDB records a new table in its manifest before it syncs the table's directory. If the manifest update survives and the directory
 * entry does not, the database cannot be opened. Journaling file systems persist directory entries in order, and before later file growth,
 * so they do not produce this state. The simulated disk has no such guarantee, so this failure is the only one permitted.
 */
async function isOutOfOrder({ files, tables }: CapturedImage, error: unknown): Promise<boolean> {
  if (!TidemarkError.is(error) || error.code !== 'CORRUPT_LOG' || !error.message.includes('missing files')) return false
  const present = await tablesOf(files)
  return tables.some((table) => !present.includes(table))
}

/**
 * Copies a disk state to `path`, opens the store on it and returns the recovered state. That state must contain every acknowledged save,
 * and all or none of the save in progress. Returns undefined if the store fails to open in the way that `isOutOfOrder` permits.
 */
async function open(taken: CapturedImage, path: string): Promise<string | undefined> {
  const { files, texts, place, goesOn } = taken
  await rm(path, { recursive: true, force: true })
  for (const database of DATABASES) await putThere(files, `${STORE}${database}`, `${path}${database}`)
  try {
    const found = await load(path)
    if (!texts.includes(found)) throw new Error(`found ${found}\nwhere ${texts.join('\nor ')} was to be found`)
    if (goesOn) await checkNextSave(path)
    return found
  } catch (error) {
    if (await isOutOfOrder(taken, error)) return undefined
    throw new Error(`${place}: ${error instanceof Error ? error.message : String(error)}`, { cause: error })
  }
}

async function putThere(files: MemoryFiles, from: string, to: string): Promise<void> {
  if ((await files.stat(from)) === undefined) return
  await mkdir(to, { recursive: true })
  for (const name of await files.list(from)) {
    if (isDirectory(`${from}/${name}`)) continue
    await writeFile(join(to, name), await readWhole(files, `${from}/${name}`))
  }
}

async function load(path: string): Promise<string> {
  const store = await openLevelRaftStore(path, nodeFiles)
  try {
    return textOf(await store.load())
  } finally {
    await store.close()
  }
}

/** Checks that a recovered store accepts another save and returns it after reopening. */
async function checkNextSave(path: string): Promise<void> {
  const store = await openLevelRaftStore(path, nodeFiles)
  let expected: string
  try {
    const state = await store.load()
    const term = state.hardState.term + 1
    const entry = entryOf((state.entries.at(-1)?.index ?? state.compacted.index) + 1, term)
    const hardState = stateOf(term, 2, state.compacted.index)
    await store.save({ hardState, entries: [entry] })
    expected = textOf({ ...state, hardState, entries: [...state.entries, entry] })
  } finally {
    await store.close()
  }
  const found = await load(path)
  if (found !== expected) throw new Error(`after a save found ${found}\nwhere ${expected} was saved`)
}
