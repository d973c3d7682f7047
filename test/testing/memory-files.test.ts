import { describe, expect, it } from 'vitest'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { describeFiles } from '../conformance/files.ts'

describeFiles('memory files', async () => {
  const files = new MemoryFiles()
  await files.makeDirectory('/data')
  return { files, directory: '/data' }
})

async function contentOf(files: MemoryFiles, path: string): Promise<string> {
  const handle = await files.open(path, 'read')
  const buffer = Buffer.alloc((await handle.stat()).sizeBytes)
  await handle.read(buffer, 0, buffer.length, 0)
  await handle.close()
  return buffer.toString('latin1')
}

async function withFile(path: string, content: string): Promise<MemoryFiles> {
  const files = new MemoryFiles()
  await files.makeDirectory('/d')
  await files.syncDirectory('/')
  const handle = await files.open(path, 'create')
  await handle.write([Buffer.from(content)], 0)
  await handle.datasync()
  await handle.close()
  await files.syncDirectory('/d')
  return files
}

describe('memory files', () => {
  it('lose unsynced writes, overwrites and truncations in a crash', async () => {
    const files = await withFile('/d/a', 'abcdef')
    const handle = await files.open('/d/a', 'readWrite')
    await handle.write([Buffer.from('XY')], 1)
    await handle.truncate(3)
    await handle.write([Buffer.from('tail')], 3)
    expect(await contentOf(files, '/d/a')).toBe('aXYtail')
    expect(await contentOf(files.crash(), '/d/a')).toBe('abcdef')
  })

  it('keep synced data in a crash', async () => {
    const files = await withFile('/d/a', 'abc')
    const handle = await files.open('/d/a', 'readWrite')
    await handle.write([Buffer.from('def')], 3)
    await handle.datasync()
    await handle.write([Buffer.from('ghi')], 6)
    expect(await contentOf(files.crash(), '/d/a')).toBe('abcdef')
  })

  it.each(['datasync', 'syncDirectory'])('never report the success of a %s whose data a crash has lost', async (call) => {
    const outcomes = new Set<string>()
    // The crash happens at each microtask from the start of the call to after its end.
    for (let microtasks = 0; microtasks < 12; microtasks++) {
      const files = await withFile('/d/a', 'old')
      const handle = await files.open('/d/a', 'readWrite')
      await handle.write([Buffer.from('new')], 0)
      await files.makeDirectory('/d/new')
      let hasSucceeded = false
      void (call === 'datasync' ? handle.datasync() : files.syncDirectory('/d')).then(() => {
        hasSucceeded = true
      })
      for (let n = 0; n < microtasks; n++) await Promise.resolve()
      const survivor = files.crash()
      await new Promise(setImmediate)
      const isKept = call === 'datasync' ? (await contentOf(survivor, '/d/a')) === 'new' : (await survivor.list('/d')).includes('new')
      outcomes.add(`${hasSucceeded ? 'succeeded' : 'pending'}, ${isKept ? 'kept' : 'lost'}`)
    }
    expect([...outcomes]).toEqual(['pending, lost', 'succeeded, kept'])
  })

  it('do not let a sync cover a write that had not settled when it began', async () => {
    const files = await withFile('/d/a', 'abc')
    const handle = await files.open('/d/a', 'readWrite')
    const writing = handle.write([Buffer.from('def')], 3)
    await Promise.all([handle.datasync(), writing])
    expect(await contentOf(files.crash(), '/d/a')).toBe('abc')
  })

  it('lose unsynced directory entries in a crash, and undo renames and removals', async () => {
    const files = await withFile('/d/a', 'abc')
    await (await files.open('/d/new', 'create')).close()
    await files.rename('/d/a', '/d/b')
    expect((await files.list('/d')).sort()).toEqual(['b', 'new'])
    expect(await files.crash().list('/d')).toEqual(['a'])
  })

  it('may keep a prefix of the directory changes, each applied atomically and in order', async () => {
    const files = await withFile('/d/a', 'one')
    await (await files.open('/d/b', 'create')).close()
    await files.rename('/d/a', '/d/c')
    await files.remove('/d/b')
    const namesAfter = (kept: number): Promise<string[]> => {
      const keepNames = (count: number): number => Math.min(count, kept)
      return files.imageAfterCrash({ keep: () => true, keepNames }).list('/d')
    }
    expect(await Promise.all([0, 1, 2, 3].map(namesAfter))).toEqual([['a'], ['a', 'b'], ['b', 'c'], ['c']])
  })

  it('keep unsynced data when only the process dies, and lose it in a later power loss', async () => {
    const files = await withFile('/d/a', 'abc')
    const handle = await files.open('/d/a', 'readWrite')
    await handle.write([Buffer.from('def')], 3)
    const next = files.kill()
    expect(await contentOf(next, '/d/a')).toBe('abcdef')
    expect(await contentOf(next.crash(), '/d/a')).toBe('abc')
  })

  it('can be copied, and the copies are independent', async () => {
    const files = await withFile('/d/a', 'abc')
    const handle = await files.open('/d/a', 'readWrite')
    await handle.write([Buffer.from('def')], 3)
    const copy = files.copy()
    await handle.write([Buffer.from('ghi')], 6)
    expect(await contentOf(copy.crash(), '/d/a')).toBe('abcdef')
    expect(await contentOf(files, '/d/a')).toBe('abcdefghi')
  })

  it('may keep some sectors of an unsynced write and not others', async () => {
    const files = await withFile('/d/a', '')
    const handle = await files.open('/d/a', 'readWrite')
    await handle.write([Buffer.alloc(1536, 'x')], 0)
    const answers = [true, true, true, false, true]
    const content = await contentOf(
      files.crash(() => answers.shift() ?? false),
      '/d/a',
    )
    expect(content).toBe('x'.repeat(512) + '\0'.repeat(512) + 'x'.repeat(512))
  })

  it('may lose a truncation and keep the data written before it', async () => {
    const files = await withFile('/d/a', '')
    const handle = await files.open('/d/a', 'readWrite')
    await handle.write([Buffer.alloc(1024, 'x')], 0)
    await handle.truncate(100)
    // These are the crash's decisions, in order: two new directories and two written sectors survive, but the truncation does not.
    const answers = [true, true, true, true, false]
    const isKept = (): boolean => answers.shift() ?? false
    expect(await contentOf(files.crash(isKept), '/d/a')).toBe('x'.repeat(1024))
  })

  it('discard data whose fsync failed, so that no later fsync makes it durable', async () => {
    const files = await withFile('/d/a', 'abc')
    const handle = await files.open('/d/a', 'readWrite')
    await handle.write([Buffer.from('def')], 3)
    files.inject({ operation: 'datasync', code: 'EIO' })
    await expect(handle.datasync()).rejects.toMatchObject({ code: 'EIO' })
    await handle.datasync()
    expect(await contentOf(files, '/d/a')).toBe('abcdef')
    expect(await contentOf(files.crash(), '/d/a')).toBe('abc')
  })

  it('write the part that fits, and fail with ENOSPC', async () => {
    const files = await withFile('/d/a', 'abc')
    files.capacityBytes = 5
    const handle = await files.open('/d/a', 'readWrite')
    await expect(handle.write([Buffer.from('defg')], 3)).rejects.toMatchObject({ code: 'ENOSPC' })
    expect(await contentOf(files, '/d/a')).toBe('abcde')
    expect(await files.freeBytes('/d')).toBe(0)
    await handle.write([Buffer.from('ABC')], 0)
  })

  it('fail calls with injected errors', async () => {
    const files = await withFile('/d/a', 'abc')
    files.inject({ operation: 'datasync', code: 'EIO', pathEnd: '/a', after: 1 })
    files.inject({ operation: 'write', code: 'EIO', tornBytes: 2 })
    const handle = await files.open('/d/a', 'readWrite')
    await handle.datasync()
    await expect(handle.datasync()).rejects.toMatchObject({ code: 'EIO' })
    await handle.datasync()
    await expect(handle.write([Buffer.from('XYZ')], 0)).rejects.toMatchObject({ code: 'EIO' })
    expect(await contentOf(files, '/d/a')).toBe('XYc')
  })
})
