import { describe, expect, it } from 'vitest'
import { type FileLease, FilePool, LogFiles, openMaxOf } from '../../log/directory/file-pool.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { overwrite } from './support.ts'

async function createPool(openMax: number) {
  const files = new MemoryFiles()
  await files.makeDirectory('/d')
  const pool = new FilePool(files, openMax)
  return { files, pool, log: new LogFiles(pool) }
}

describe('the pool of open files', () => {
  it('opens a file once for all its users and keeps it open', async () => {
    const { files, log } = await createPool(2)
    const [first, second] = await Promise.all([log.lease('/d/a', 'create'), log.lease('/d/a', 'create')])
    expect(first.handle).toBe(second.handle)
    first.release()
    second.release()
    expect((await log.lease('/d/a')).handle).toBe(first.handle)
    expect(files.counts.get('open')).toBe(1)
  })

  it('evicts the least recently used file, but never a leased one', async () => {
    const { files, log } = await createPool(2)
    const held = await log.lease('/d/a', 'create')
    for (const name of ['b', 'c', 'd']) (await log.lease(`/d/${name}`, 'create')).release()
    await new Promise(setImmediate)
    expect(files.openHandleCount).toBe(2)
    await held.handle.write([Buffer.from('x')], 0)
    held.release()
  })

  it('queues requests when all files are leased, and serves them in order', async () => {
    const { log } = await createPool(1)
    const held = await log.lease('/d/a', 'create')
    const served: string[] = []
    const waiting = ['b', 'c'].map(async (name) => {
      const lease = await log.lease(`/d/${name}`, 'create')
      served.push(name)
      lease.release()
    })
    await new Promise(setImmediate)
    expect(served).toEqual([])
    held.release()
    await Promise.all(waiting)
    expect(served).toEqual(['b', 'c'])
  })

  it('reclaims one retained lease per waiter, including leases retained while a request waits', async () => {
    const { log } = await createPool(3)
    const asked: string[] = []
    const [a, b, c] = await Promise.all(['a', 'b', 'c'].map((name) => log.lease(`/d/${name}`, 'create')))
    const keep = (name: string, lease: FileLease | undefined) =>
      lease?.keep(() => {
        asked.push(name)
        lease.release()
      })
    keep('b', b)
    keep('a', a)
    const first = await log.lease('/d/x', 'create')
    expect(asked).toEqual(['b'])
    const others = ['y', 'z'].map((name) => log.lease(`/d/${name}`, 'create'))
    await others[0]
    expect(asked).toEqual(['b', 'a'])
    keep('c', c)
    await others[1]
    expect(asked).toEqual(['b', 'a', 'c'])
    first.release()
  })

  it('does not strand queued requests when one of them finds its file already open', async () => {
    const { log } = await createPool(1)
    const held = await log.lease('/d/a', 'create')
    const leases = ['b', 'b', 'c', 'b', 'c'].map(async (name) => (await log.lease(`/d/${name}`, 'create')).release())
    await new Promise(setImmediate)
    held.release()
    await Promise.all(leases)
  })

  it('frees the slot when a file cannot be opened', async () => {
    const { files, pool, log } = await createPool(1)
    files.inject({ operation: 'open', code: 'EMFILE', times: 1 })
    const [failed, next] = await Promise.allSettled([log.lease('/d/a', 'create'), log.lease('/d/b', 'create')])
    expect([failed.status, next.status]).toEqual(['rejected', 'fulfilled'])
    expect(pool.openCount).toBe(1)
  })

  it('closes idle files, half at a time, when the process runs out of descriptors', async () => {
    const { files, pool, log } = await createPool(10)
    const held = await log.lease('/d/held', 'create')
    for (const name of ['a', 'b', 'c', 'd']) (await log.lease(`/d/${name}`, 'create')).release()
    files.inject({ operation: 'open', code: 'EMFILE' })
    const next = await log.lease('/d/next', 'create')
    expect(pool.openCount).toBe(4)
    files.inject({ operation: 'open', code: 'ENFILE', times: 3 })
    await expect(log.lease('/d/none', 'create')).rejects.toMatchObject({ code: 'ENFILE' })
    expect([pool.openCount, files.openHandleCount]).toEqual([2, 2])
    for (const lease of [held, next]) lease.release()
  })

  it('uses at most half of the descriptor limit of the process', async () => {
    const files = new MemoryFiles()
    expect(await openMaxOf(files, 4096)).toBe(4096)
    await files.makeDirectory('/proc/self')
    const limits =
      'Limit                     Soft Limit           Hard Limit           Units\nMax open files            200                  1048576              files\n'
    await overwrite(files, '/proc/self/limits', Buffer.from(limits))
    expect([await openMaxOf(files, 4096), await openMaxOf(files, 16), files.openHandleCount]).toEqual([100, 16, 0])
  })

  it('closes a forgotten file when its last lease ends', async () => {
    const { files, pool, log } = await createPool(4)
    const lease = await log.lease('/d/a', 'create')
    log.forget('/d/a')
    await lease.handle.read(Buffer.alloc(1), 0, 1, 0)
    lease.release()
    await pool.close()
    expect(files.openHandleCount).toBe(0)
  })

  it('does not share files between logs, and opens nothing for a log that has ended', async () => {
    const { files, pool, log } = await createPool(4)
    const other = new LogFiles(pool)
    const [own, others] = [await log.lease('/d/a', 'create'), await other.lease('/d/a')]
    expect(own.handle).not.toBe(others.handle)
    others.release()
    other.forget('/d/a')
    other.ended = new Error('deleted')
    await expect(other.lease('/d/a')).rejects.toBe(other.ended)
    own.release()
    await new Promise(setImmediate)
    expect([pool.openCount, files.openHandleCount]).toEqual([1, 1])
  })

  it('notices a lease released twice', async () => {
    const { log } = await createPool(4)
    const lease = await log.lease('/d/a', 'create')
    lease.release()
    expect(() => lease.release()).toThrow('a lease is released once')
  })
})
