import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmod, mkdtemp, readdir, readFile, rm, stat, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { flushOf, nodeFiles } from '../../runtime/node-files.ts'
import { describeFiles } from '../conformance/files.ts'

const directories: string[] = []
const children: ChildProcess[] = []

async function createDirectory(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-files-'))
  directories.push(directory)
  return directory
}

afterEach(async () => {
  for (const child of children.splice(0)) child.kill('SIGKILL')
  for (const directory of directories.splice(0)) await rm(directory, { recursive: true, force: true })
})

describeFiles('real files', async () => ({ files: nodeFiles, directory: await createDirectory() }))

it.skipIf(process.platform === 'win32').each([
  ['are private', 0o755, false, ['700', '700', '600']],
  ['are private below a private shared root', 0o700, true, ['700', '700', '600']],
  ["get the group's permissions of a shared root, and none for other users", 0o755, true, ['750', '750', '640']],
  ['are writable for a group that may write to the shared root', 0o770, true, ['770', '770', '660']],
])('new files and directories %s', async (_, rootMode, isShared, expected) => {
  const root = await createDirectory()
  await chmod(root, rootMode)
  const sharedRoot = isShared ? root : undefined
  const umask = process.umask(0o002)
  try {
    await nodeFiles.makeDirectory(join(root, 'a/b'), sharedRoot)
    await nodeFiles.makeDirectory(root, sharedRoot)
    await (await nodeFiles.open(join(root, 'a/b/file'), 'create', sharedRoot)).close()
  } finally {
    process.umask(umask)
  }
  const modeOf = async (name: string): Promise<string> => ((await stat(join(root, name))).mode & 0o777).toString(8)
  expect(await Promise.all(['.', 'a', 'a/b', 'a/b/file'].map(modeOf))).toEqual([rootMode.toString(8), ...expected])
})

it('closing a file twice, or using it after close, does not affect a file that has reused its descriptor', async () => {
  const directory = await createDirectory()
  const closed = await nodeFiles.open(join(directory, 'closed'), 'create')
  await closed.close()
  const other = await nodeFiles.open(join(directory, 'other'), 'create')
  await expect(closed.close()).rejects.toMatchObject({ code: 'EBADF' })
  await expect(closed.write([Buffer.from('stray')], 0)).rejects.toMatchObject({ code: 'EBADF' })
  expect(await other.stat()).toMatchObject({ sizeBytes: 0 })
  await other.close()
})

it('the drive cache is flushed only on macOS, where fsync does not flush it', async () => {
  expect([flushOf('linux'), flushOf('win32')]).toEqual([undefined, undefined])
  const directory = await createDirectory()
  const opened = vi.spyOn(nodeFiles, 'open')
  await flushOf('darwin')?.(directory)
  await flushOf('darwin')?.(directory)
  // Each flush writes the one-byte file `flushed` anew, so that the drive always has data to write.
  expect(opened.mock.calls).toEqual(Array(2).fill([join(directory, 'flushed'), 'create']))
  opened.mockRestore()
  expect(await readFile(join(directory, 'flushed'))).toHaveLength(1)
})

/** Starts a process that tries to take the lock, prints `held` or `refused <code>`, and keeps running. */
function startLocker(path: string, isOrphan = false): ChildProcess {
  const code = `
    import { nodeFiles } from ${JSON.stringify(join(import.meta.dirname, '../../runtime/node-files.ts'))}
    nodeFiles.lock(${JSON.stringify(path)}).then(() => console.log('held'), (error) => console.log('refused ' + error.code))
    setInterval(() => {}, 1000)`
  const command = [process.execPath, '--input-type=module', '-e', code]
  // For an orphan, the shell starts the process and then execs `sleep`, which never reaps it.
  const [program = '', ...args] = isOrphan ? ['sh', '-c', '"$0" "$@" & exec sleep 60', ...command] : command
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  children.push(child)
  return child
}

async function answerOf(child: ChildProcess): Promise<string> {
  const [data] = (await once(child.stdout as NodeJS.ReadableStream, 'data')) as [Buffer]
  return data.toString().trim()
}

describe('the lock on the real file system', () => {
  it('names the process that holds it, and is taken over immediately after that process is killed', async () => {
    const path = join(await createDirectory(), 'lock')
    const child = startLocker(path)
    expect(await answerOf(child)).toBe('held')
    await expect(nodeFiles.lock(path)).rejects.toMatchObject({ code: 'ELOCKED', message: expect.stringContaining(`process ${child.pid}`) })
    child.kill('SIGKILL')
    await once(child, 'exit')
    await (await nodeFiles.lock(path)).release()
  })

  it.runIf(process.platform === 'linux')('is taken over from a zombie process', async () => {
    const path = join(await createDirectory(), 'lock')
    expect(await answerOf(startLocker(path, true))).toBe('held')
    const holder = Number((await readFile(`${path}.1`, 'utf8')).split(' ')[0])
    process.kill(holder, 'SIGKILL')
    await vi.waitFor(async () => (await nodeFiles.lock(path)).release())
    expect(await readFile(`/proc/${holder}/stat`, 'utf8')).toContain(' Z ')
  })

  it('does not mistake a reused process id for the holder', async () => {
    const path = join(await createDirectory(), 'lock')
    await writeFile(`${path}.1`, `${process.ppid} 1 00000000-0000-0000-0000-000000000000\n`)
    await (await nodeFiles.lock(path)).release()
  })

  it.each(['', 'garbage', '-5 1 x', '99999999999 1 x'])('does not treat %j as a holder', async (content) => {
    const path = join(await createDirectory(), 'lock')
    await writeFile(`${path}.7`, content)
    const lock = await nodeFiles.lock(path)
    await lock.release()
    expect(await readdir(join(path, '..'))).toEqual(['lock.8'])
  })

  it('recognizes a directory by any of its paths', async () => {
    const directory = await createDirectory()
    await symlink(directory, `${directory}-alias`)
    directories.push(`${directory}-alias`)
    const lock = await nodeFiles.lock(join(directory, 'lock'))
    await expect(nodeFiles.lock(join(`${directory}-alias`, 'lock'))).rejects.toMatchObject({ code: 'ELOCKED' })
    await lock.release()
  })

  it('lets one of several processes take a stale lock', async () => {
    const path = join(await createDirectory(), 'lock')
    await writeFile(`${path}.1`, '99999999 1 x\n')
    const answers = await Promise.all(Array.from({ length: 6 }, () => answerOf(startLocker(path))))
    expect(answers.sort()).toEqual(['held', ...Array(5).fill('refused ELOCKED')])
  })
})
