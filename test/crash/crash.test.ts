/** Crash recovery of a log: simulates a power loss at every file system call, and checks the disk states that it can leave. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { imagesOf } from './images.ts'
import { runCrashes } from './run.ts'

/** A generous test timeout, for heavily loaded machines. No assertion depends on speed. */
const PATIENCE_MS = 3_600_000

const IMAGES = 20_000

describe('a log under load', () => {
  it(
    `recovers intact, with every acknowledged record and no unwritten record, from ${IMAGES.toLocaleString('en-US')} crash images`,
    () => {
      // During a mutation test, preloading this module injects the same bug into the child process.
      const plant = join(import.meta.dirname, '../sim/mutants/inject.ts')
      const args = ['--import', plant, join(import.meta.dirname, 'main.ts'), '--images', String(IMAGES), '--first-failure']
      const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
      console.log(stdout.trim())
      expect(stderr).not.toMatch(/^seed/m)
      expect(status).toBe(0)
    },
    PATIENCE_MS,
  )
})

describe('crash regressions', () => {
  it('seed 1008: an index that is created after a truncation is either complete or absent', async () => {
    expect((await runCrashes({ seed: 1008 })).failure).toBeUndefined()
  })

  it('seed 494897677: a sync that is in progress at a power loss acknowledges nothing', async () => {
    expect((await runCrashes({ seed: 494897677 })).failure).toBeUndefined()
  })
})

describe('the images of one crash point', () => {
  const files = async (): Promise<MemoryFiles> => {
    const made = new MemoryFiles()
    await made.makeDirectory('/d')
    await made.syncDirectory('/')
    const handle = await made.open('/d/a', 'create')
    await handle.write([Buffer.alloc(1024, 'x')], 0)
    return made
  }
  const textOf = async (image: MemoryFiles): Promise<string> => {
    if ((await image.stat('/d/a')) === undefined) return 'no file'
    const handle = await image.open('/d/a', 'read')
    const content = Buffer.alloc((await handle.stat()).sizeBytes)
    await handle.read(content, 0, content.length, 0)
    return content
      .toString('latin1')
      .replaceAll(/\0+/g, '0')
      .replaceAll(/x+/g, (part) => `x${part.length}`)
  }

  it('cover all outcomes: missing file, empty file, missing tail, hole, and size without data', async () => {
    const images = [...imagesOf(await files(), 100, Math.random)]
    const texts = await Promise.all(images.map(({ files: image }) => textOf(image)))
    expect(new Set(texts)).toEqual(new Set(['no file', '', '0', 'x512', 'x5120', '0x512', 'x1024']))
  })

  it('always contain the synced data', async () => {
    const made = await files()
    const handle = await made.open('/d/a', 'readWrite')
    await handle.datasync()
    await made.syncDirectory('/d')
    await handle.write([Buffer.from('y')], 1024)
    for (const { files: image } of imagesOf(made, 100, Math.random)) expect(await textOf(image)).toMatch(/^x1024(|0|y)$/)
  })
})
