import { chmodSync, existsSync, mkdtempSync, readdirSync, renameSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { ObjectStore } from '../../../broker/archive/store/object-store.ts'
import { openStore } from '../../../broker/archive/store/open-store.ts'
import { nodeClock, nodeRuntime } from '../../../runtime/node.ts'
import type { Files } from '../../../runtime/runtime.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { describeStoreContract, getText, keysIn, putText, signal } from './store-contract.ts'

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-file-store-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return directory
}

function open(directory: string, files: Files = nodeRuntime().files, aheadMs = 0): Promise<ObjectStore> {
  const clock = { ...nodeClock, now: () => nodeClock.now() + aheadMs }
  return openStore({ url: pathToFileURL(directory).href, endpoint: undefined, region: undefined }, { ...nodeRuntime(), clock, files })
}

describe('the file store', () => {
  describeStoreContract((_, name = 'archive') => open(join(temporaryDirectory(), name)))

  it.skipIf(process.platform === 'win32')("keeps the group's access to a shared root, and gives none to other users", async () => {
    const root = temporaryDirectory()
    chmodSync(root, 0o755)
    await putText(await open(root), 'a/1')
    const umask = process.umask(0)
    process.umask(umask)
    expect(['a', 'a/1'].map((key) => statSync(join(root, key)).mode & 0o777)).toEqual([0o750 & ~umask, 0o640 & ~umask])
  })

  it('does not list a folder whose objects were deleted', async () => {
    const store = await open(temporaryDirectory())
    for (const key of ['a/deep/1', 'b/deep/2']) await putText(store, key)
    await store.delete('b/deep/2', signal)
    expect(await store.listFolders('', signal)).toEqual(['a'])
  })

  it('keeps a completed put and a completed delete across a power failure', async () => {
    const files = new MemoryFiles()
    const store = await open('/archive', files)
    for (const key of ['a/b/c/kept', 'a/deleted']) await putText(store, key)
    await store.delete('a/deleted', signal)
    const recovered = await open('/archive', files.crash())
    expect(await keysIn(recovered, '')).toEqual(['a/b/c/kept'])
    expect(await getText(recovered, 'a/b/c/kept')).toBe('a/b/c/kept')
  })

  it.each(['write', 'datasync', 'rename'] as const)('leaves no file behind when %s fails', async (operation) => {
    const files = new MemoryFiles()
    const store = await open('/archive', files)
    files.inject({ operation, code: 'ENOSPC', tornBytes: 2 })
    await expect(putText(store, 'a/b')).rejects.toMatchObject({ code: 'ARCHIVE_UNAVAILABLE', message: expect.stringContaining('ENOSPC') })
    expect(await keysIn(store, '')).toEqual([])
    expect([files.usedBytes, files.openHandleCount]).toEqual([0, 0])
  })

  it('hides temporary files, and removes only the stale ones even if the clock is a day ahead', async () => {
    const root = temporaryDirectory()
    await putText(await open(root), 'first')
    const temporaries = join(root, '.tidemark-tmp')
    for (const name of ['stale', 'active']) writeFileSync(join(temporaries, name), 'partial')
    utimesSync(join(temporaries, 'stale'), 0, 0)
    const store = await open(root, undefined, 86_400_000)
    expect([await keysIn(store, ''), await store.listFolders('', signal)]).toEqual([['first'], []])
    await putText(store, 'second')
    expect(readdirSync(temporaries)).toEqual(['active'])
  })

  it('lets several stores write the same key at once', async () => {
    const root = join(temporaryDirectory(), 'shared')
    const texts = ['a', 'b', 'c', 'd'].map((letter) => letter.repeat(100_000))
    await Promise.all(texts.map(async (text) => putText(await open(root), 'x/y/key', text)))
    expect(texts).toContain(await getText(await open(root), 'x/y/key'))
  })
})

describe('the root directory of the file store', () => {
  it('is created by the first write, not by a read', async () => {
    const root = join(temporaryDirectory(), 'archive')
    const store = await open(root)
    expect([await getText(store, 'a'), existsSync(root)]).toEqual([undefined, false])
    await putText(store, 'a')
    expect(existsSync(root)).toBe(true)
  })

  it.each([
    ['missing/archive', 'missing does not exist'],
    ['file', 'file is not a directory'],
  ])('is misconfigured at %s', async (path, message) => {
    const directory = temporaryDirectory()
    writeFileSync(join(directory, 'file'), '')
    const store = await open(join(directory, path))
    for (const call of [() => putText(store, 'a'), () => getText(store, 'a'), () => keysIn(store, 'a/')])
      await expect(call()).rejects.toMatchObject({ code: 'ARCHIVE_MISCONFIGURED', message: expect.stringContaining(message) })
  })

  it('makes the store unavailable, not empty, while it is missing', async () => {
    const root = join(temporaryDirectory(), 'archive')
    const store = await open(root)
    await putText(store, 'a/b')
    renameSync(root, `${root}.unmounted`)
    for (const call of [() => putText(store, 'a/c'), () => getText(store, 'a/b'), () => keysIn(store, 'a/')])
      await expect(call()).rejects.toMatchObject({ code: 'ARCHIVE_UNAVAILABLE' })
    renameSync(`${root}.unmounted`, root)
    expect(await keysIn(store, 'a/')).toEqual(['a/b'])
  })
})
