/** Power loss while a controller's store saves the persistent Raft state. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { openLevelRaftStore } from '../../controller/quorum/level-raft-store.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { streamOf } from '../support/random.ts'
import { type Content, imagesBetween, readContent, writeContent } from './quorum-images.ts'
import { QuorumAtWork, textOf } from './quorum-at-work.ts'

/** A generous test timeout, for heavily loaded machines. No assertion depends on speed. */
const PATIENCE_MS = 600_000
const SEEDS = [1, 2, 3]
const STEPS = 12
const IMAGES_PER_SYNC = 5

let path: string

beforeEach(async () => {
  path = await mkdtemp(join(tmpdir(), 'tidemark-quorum-crash-'))
})

afterEach(async () => {
  await rm(path, { recursive: true, force: true })
})

/** Returns the state that a node recovers from these files, or 'refused'. */
async function open(content: Content): Promise<string> {
  const place = join(path, 'image')
  await writeContent(place, content)
  const store = await openLevelRaftStore(place, nodeFiles)
  try {
    return textOf(await store.load())
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'CORRUPT_LOG') return 'refused'
    throw error
  } finally {
    await store.close()
  }
}

/**
 * Runs a workload on a store. After each save, it calls `inspect` with the store's files and expected state from before and after the save.
 */
async function work(
  seed: number,
  inspect: (before: Content, after: Content, texts: readonly [string, string]) => Promise<void>,
): Promise<void> {
  const work = new QuorumAtWork(streamOf(seed, 'quorum'))
  const live = join(path, 'live')
  const store = await openLevelRaftStore(live, nodeFiles)
  try {
    await store.load()
    for (let n = 0; n < STEPS; n++) {
      const before = { content: await readContent(live), text: work.text }
      await work.step(store)
      await inspect(before.content, await readContent(live), [before.text, work.text])
    }
  } finally {
    await store.close()
  }
}

it.each(SEEDS)(
  'a save is atomic in a crash, and earlier saves survive (seed %i)',
  async (seed) => {
    const chance = streamOf(seed, 'images')
    const counts = { before: 0, after: 0 }
    await work(seed, async (before, after, [textBefore, textAfter]) => {
      for (const image of imagesBetween(before, after, IMAGES_PER_SYNC, chance)) {
        const found = await open(image)
        expect([textBefore, textAfter]).toContain(found)
        counts[found === textAfter ? 'after' : 'before']++
      }
      expect(await open(after)).toBe(textAfter)
    })
    console.log(
      `crashes of a quorum's store, seed ${seed}: ${counts.before + counts.after} states, ${counts.after} with the save, ${counts.before} without`,
    )
    expect(Math.min(counts.before, counts.after)).toBeGreaterThan(0)
  },
  PATIENCE_MS,
)

it(
  'refuses to open a store that has lost synced, acknowledged bytes',
  async () => {
    const chance = streamOf(4, 'images')
    await work(4, async (before, after, [, textAfter]) => {
      for (const [name, bytes] of after) {
        if (!/^log\/\d+\.log$/.test(name)) continue
        // Truncate the write-ahead log so that the last acknowledged save is missing or incomplete.
        const least = before.get(name)?.length ?? 0
        const cut = least + Math.floor(chance() * (bytes.length - least))
        expect(await open(new Map([...after, [name, bytes.subarray(0, cut)]])), textAfter).toBe('refused')
      }
    })
  },
  PATIENCE_MS,
)

it(
  'keeps later saves when a crash undoes the directory changes made by opening the store',
  async () => {
    const work = new QuorumAtWork(streamOf(5, 'quorum'))
    const live = join(path, 'live')
    let closed: Content = new Map()
    for (let session = 0; session < 4; session++) {
      const store = await openLevelRaftStore(live, nodeFiles)
      await store.load()
      for (let n = 0; n < 5; n++) {
        await work.step(store)
        const content = await readContent(live)
        // LevelDB does not sync the directory after it replaces CURRENT, so the files that it removed afterwards may reappear.
        const olds = [...closed].filter(([name]) => /^log(\.end)?\//.test(name))
        for (const undone of [/^log\//, /^log\.end\//, /^log/]) {
          const back = olds.filter(([name]) => undone.test(name) && (name.endsWith('/CURRENT') || !content.has(name)))
          expect(await open(new Map([...content, ...back])), `session ${session}`).toBe(work.text)
        }
      }
      await store.close()
      closed = await readContent(live)
    }
  },
  PATIENCE_MS,
)

it('opening a store syncs its directory and the parent directory', async () => {
  const synced: string[] = []
  const files = {
    ...nodeFiles,
    syncDirectory: async (directory: string) => {
      synced.push(directory)
      await nodeFiles.syncDirectory(directory)
    },
  }
  const store = await openLevelRaftStore(join(path, 'store'), files)
  await store.close()
  expect(synced).toEqual(expect.arrayContaining([join(path, 'store'), path]))
})
