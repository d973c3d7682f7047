import { describe, expect, it, vi } from 'vitest'
import { configOf, createWorld, DATA, openDir, put, TOPIC_ID, turns } from './support.ts'

/** Deletes three logs of three segments each. Every removal of a file or directory then waits in `blocked` until it is called. */
async function deletedLogs() {
  const world = createWorld()
  const { files } = world
  const dir = await openDir(world)
  for (const partition of [0, 1, 2]) {
    const config = configOf({ segmentBytes: 100, fileDeleteDelayMs: 1000 })
    const log = await dir.openLog({ topic: 'orders', topicId: TOPIC_ID, partition, config })
    for (const value of ['a', 'b', 'c']) await put(log, value)
    await dir.deleteLog('orders', partition)
  }
  const blocked: (() => void)[] = []
  for (const method of ['remove', 'removeTree'] as const) {
    const original = files[method].bind(files)
    vi.spyOn(files, method).mockImplementation(async (path) => {
      if (path.startsWith(`${DATA}/topics/`)) await new Promise<void>((resolve) => blocked.push(resolve))
      return original(path)
    })
  }
  world.time.advance(1000)
  await turns()
  return { world, dir, blocked, remaining: () => files.list(`${DATA}/topics`) }
}

describe('the files of deleted logs', () => {
  it('are removed one segment at a time, so that they occupy one I/O thread', async () => {
    const { blocked, remaining } = await deletedLogs()
    for (let step = 0; step < 3 * (3 + 1); step++) {
      expect(blocked).toHaveLength(1)
      blocked.pop()?.()
      await turns()
    }
    expect(await remaining()).toEqual([])
  })

  it('delay a shutdown by one removal, and the next start removes the rest', async () => {
    const { world, dir, blocked, remaining } = await deletedLogs()
    const closed = dir.close()
    await turns(200)
    expect(blocked).toHaveLength(1)
    blocked.pop()?.()
    await closed
    expect(await remaining()).toHaveLength(3)
    vi.restoreAllMocks()
    await openDir(world)
    expect(await remaining()).toEqual([])
  })
})
