/**
 * Crash recovery of the quorum store: simulates a power loss at every system call of LevelDB, and checks the disk states that it can leave.
 */
import { spawnSync } from 'node:child_process'
import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { makePlace, runLevelCrashes } from './level-images.ts'
import { type Call, unpackCalls } from './level-trace.ts'

/** A generous test timeout, for heavily loaded machines. No assertion depends on speed. */
const PATIENCE_MS = 3_600_000

let directory: string

beforeEach(async () => {
  directory = await makePlace()
})

afterEach(async () => {
  await rm(directory, { recursive: true, force: true })
})

const recorded = async (): Promise<Call[]> => unpackCalls(await readFile(join(import.meta.dirname, 'recorded-level.ndjson.gz')))

it(
  "a quorum store recovers every acknowledged save, contains nothing else and stays writable, in 2,000 crash images of LevelDB's files",
  () => {
    const args = [join(import.meta.dirname, 'level-main.ts'), '--images', '2000']
    const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' })
    console.log(stdout.trim())
    expect(stderr).toBe('')
    expect(status).toBe(0)
  },
  PATIENCE_MS,
)

it.each([
  ['of the write-ahead log', /^log\/\d+\.log$/],
  ['of the manifests', /MANIFEST/],
  ['of a snapshot', /snapshot/],
])(
  'detects a store that skips the fsyncs %s',
  async (_, path) => {
    const calls = (await recorded()).filter((call) => call.kind !== 'sync' || !path.test(call.path))
    await expect(runLevelCrashes(calls, { seed: 1, directory, imagesPerMoment: 3 })).rejects.toThrow(/seed 1, call/)
  },
  PATIENCE_MS,
)
