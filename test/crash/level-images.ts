/**
 * Crash images of a quorum store, including LevelDB's own files. The store's system calls are replayed on in-memory files, with a simulated
 * power loss after each call. Every image is copied to a real file system and opened as a node would open it.
 */
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openLevelRaftStore } from '../../controller/level-raft-store.ts'
import { allOf } from '../../log/data-dir-files.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { type Chance, streamOf } from '../support/random.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { entryOf, stateOf } from '../conformance/raft-store.ts'
import { readWhole } from '../log/support.ts'
import { imagesOf } from './images.ts'
import type { Call } from './level-trace.ts'
import { NOTHING_SAVED, textOf } from './quorum-at-work.ts'

export interface LevelRun {
  /** Number of crash points. */
  readonly moments: number
  /** Number of distinct disk states that were opened. */
  readonly images: number
  /** Images that contained the whole in-flight save. The other recovered images contained none of it. */
  readonly withNext: number
  /** Images that the store refused to open; see `isOutOfOrder`. */
  readonly refused: number
}

export interface LevelOptions {
  readonly seed: number
  /** Directory to write the images to. */
  readonly directory: string
  readonly imagesPerMoment?: number
}

/** Number of images that are opened concurrently. */
const CONCURRENCY = 4
/** Every nth image is also written to after recovery. */
const GO_ON_EVERY = 8

const STORE = '/store'
const DATABASES = ['', '/log', '/log.end']

interface CapturedImage {
  readonly files: MemoryFiles
  /** The valid states: the last acknowledged one, and the one that includes the in-flight save. */
  readonly texts: readonly string[]
  readonly place: string
  readonly goesOn: boolean
  /** Table files that existed at the crash point. Each of them was synced. */
  readonly tables: readonly string[]
}

/** Creates a directory for images, in memory if possible, because opening a store takes a dozen fsyncs. */
export function makePlace(): Promise<string> {
  return mkdtemp(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'tidemark-level-'))
}

/** Throws if an image does not recover to the acknowledged state. */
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
 * LevelDB records a new table in its manifest before it syncs the table's directory. If the manifest update survives and the directory
 * entry does not, the database cannot be opened. Journaling file systems persist directory entries in order, and before later file growth,
 * so they do not produce such an image. The simulated disk has no such guarantee, so the store may refuse this kind of image, and no other.
 */
async function isOutOfOrder({ files, tables }: CapturedImage, error: unknown): Promise<boolean> {
  if (!TidemarkError.is(error) || error.code !== 'CORRUPT_LOG' || !error.message.includes('missing files')) return false
  const present = await tablesOf(files)
  return tables.some((table) => !present.includes(table))
}

/**
 * Returns the recovered state, which must contain every acknowledged save, and all or none of the in-flight save. Returns undefined for an
 * expected refusal.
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
