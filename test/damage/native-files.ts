/**
 * The files that a simulated disk cannot hold: the Raft store, which LevelDB writes itself, and the lock file. The production code writes
 * and opens them in a real temporary directory, outside virtual time.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { openControllerStore } from '../../controller/quorum/level-raft-store.ts'
import type { RaftState, RaftStore } from '../../controller/quorum/raft-store.ts'
import { lockDataDir } from '../../log/directory/data-dir.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { SimDisk } from '../sim/disk.ts'
import type { SimProcess } from '../sim/process.ts'
import { DATA, digestOf, EMPTY, filterTree, readTree, type Tree, writeTree } from './tree.ts'

export type StoreWrite = (store: RaftStore) => Promise<void>

export function isNative(path: string): boolean {
  return /^(controller|lock)\b/.test(path)
}

/** A simulated disk that records the writes to its Raft store, and can fail to load it as the real store did. */
export class RecordingDisk extends SimDisk {
  readonly writes: StoreWrite[] = []
  loadError: TidemarkError | undefined

  override use(process: SimProcess): RaftStore {
    const store = super.use(process)
    const record = async (write: StoreWrite): Promise<void> => {
      await write(store)
      this.writes.push(write)
    }
    return {
      load: () => (this.loadError === undefined ? store.load() : Promise.reject(this.loadError)),
      save: (change) => record((target) => target.save(change)),
      saveSnapshot: (snapshot, options) => record((target) => target.saveSnapshot(snapshot, options)),
      reset: (generation) => record((target) => target.reset(generation)),
      close: () => store.close(),
    }
  }
}

/** Returns the native files after one run of a node that started from `before` and made these writes. */
export function writeNative(before: Tree, writes: readonly StoreWrite[], isClean: boolean): Promise<Tree> {
  return withStore(before, async (store, directory) => {
    await store.load()
    for (const write of writes) await write(store)
    if (isClean) await store.close()
    const tree = filterTree(await readTree(nodeFiles, directory), isNative)
    // A clean shutdown empties the lock file. After a crash, it names a process that has ended, whereas this one is still running.
    for (const [path, content] of tree)
      if (path.startsWith('lock')) tree.set(path, isClean ? EMPTY : Buffer.from(String(content).replace(/ .*/, ' 1 earlier-boot')))
    return tree
  })
}

const loaded = new Map<string, RaftState | TidemarkError>()

/** Locks the directory and loads its Raft store, as a starting node does. */
export async function loadNative(tree: Tree): Promise<RaftState | TidemarkError> {
  const key = digestOf(filterTree(tree, isNative))
  const result = loaded.get(key) ?? (await withStore(tree, (store) => store.load()).catch((error: unknown) => TidemarkError.from(error)))
  loaded.set(key, result)
  return result
}

async function withStore<Result>(tree: Tree, use: (store: RaftStore, directory: string) => Promise<Result>): Promise<Result> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-damage-'))
  await using cleanup = new AsyncDisposableStack()
  cleanup.defer(() => rm(directory, { recursive: true }))
  try {
    await writeTree(nodeFiles, directory, filterTree(tree, isNative))
    cleanup.adopt(await lockDataDir(nodeFiles, directory), (lock) => lock.release())
    const store = cleanup.adopt(await openControllerStore(directory, nodeFiles), (opened) => opened.close())
    return await use(store, directory)
  } catch (error) {
    const { code, message } = TidemarkError.from(error)
    throw new TidemarkError(code, message.replaceAll(directory, DATA))
  }
}
