/** Data directories that a node cannot use, or that are symbolic links. */
import { chmod, mkdir, rename, symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import type { NodeProcess } from '../support/node-process.ts'
import { canRun } from '../support/commands.ts'
import { canTrace } from './strace.ts'
import { digestsOf, refusal, usePlace, valuesIn } from './support.ts'

const place = usePlace()

const isRoot = process.getuid?.() === 0
/** Runs a command as uid 65534, which is `nobody` on most systems. */
const NOBODY = ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups']

async function serveOnce(node: NodeProcess): Promise<void> {
  await node.start()
  const tm = await place.connect(node.address)
  await tm.admin.createTopic('orders', { partitions: 1 })
  await tm.producer().send('orders', { value: 'kept' })
  await tm.close()
  await node.stop()
}

async function expectKept(node: NodeProcess): Promise<void> {
  await node.start()
  expect(await valuesIn(await place.connect(node.address), 'orders')).toEqual(['kept'])
  await node.stop()
}

/** Checks that the node refuses to start, reports the reason and the path, and leaves the files unchanged. */
async function expectRefused(
  node: NodeProcess,
  dataDir: string,
  before: Awaited<ReturnType<typeof digestsOf>>,
  reason: string,
): Promise<void> {
  const said = await refusal(node)
  expect(said).toContain(reason)
  expect(said).toContain(dataDir)
  expect(await digestsOf(dataDir)).toEqual(before)
}

/** Returns a stopped node whose data directory is a symbolic link. */
async function servedByLink(): Promise<{ readonly node: NodeProcess; readonly real: string; readonly link: string }> {
  const directory = await place.directory()
  const real = join(directory, 'real')
  const link = join(directory, 'link')
  await mkdir(real)
  await symlink(real, link)
  const node = await place.node(link)
  await serveOnce(node)
  return { node, real, link }
}

describe('E14 a data directory', () => {
  it('on a read-only file system fails with its path and status 1, stays unchanged, and works once it is writable', async (context) => {
    const directory = await place.directory()
    if (!canRun('mount', '-t', 'tmpfs', 'tmpfs', directory)) return context.skip('needs the right to mount a file system')
    place.after(() => canRun('umount', '--lazy', directory))
    const dataDir = join(directory, 'data')
    const node = await place.node(dataDir)
    await serveOnce(node)
    const before = await digestsOf(dataDir)
    expect(canRun('mount', '-o', 'remount,ro', directory)).toBe(true)
    await expectRefused(node, dataDir, before, 'EROFS')
    expect(canRun('mount', '-o', 'remount,rw', directory)).toBe(true)
    await expectKept(node)
  })

  it('of another owner fails with its path and status 1, and stays unchanged', async (context) => {
    if (!isRoot || !canRun(NOBODY[0] as string, ...NOBODY.slice(1), process.execPath, '--version'))
      return context.skip('needs root, setpriv, and a Node that others may run')
    const directory = await place.directory()
    await chmod(directory, 0o755)
    const dataDir = join(directory, 'data')
    const node = await place.node(dataDir)
    await serveOnce(node)
    const before = await digestsOf(dataDir)
    // For the user `nobody`, the directory is first readable but not writable, and then not even readable.
    for (const mode of [0o755, 0o700]) {
      await chmod(dataDir, mode)
      node.wrapper = NOBODY
      await expectRefused(node, dataDir, before, 'EACCES')
    }
    node.wrapper = []
    await expectKept(node)
  })

  it('with stale file handles (ESTALE, as on NFS) fails with a path and status 1, and stays unchanged', async (context) => {
    if (!canTrace()) return context.skip('needs strace')
    const dataDir = join(await place.directory(), 'data')
    const node = await place.node(dataDir)
    await serveOnce(node)
    const before = await digestsOf(dataDir)
    const files = [...before.keys()].flatMap((path) => ['-P', path])
    node.wrapper = ['strace', '-f', '-o', '/dev/null', ...files, '-e', 'trace=openat', '-e', 'inject=openat:error=ESTALE']
    // Node.js has no name for ESTALE, so the message contains its number.
    await expectRefused(node, dataDir, before, 'system error -116')
    node.wrapper = []
    await expectKept(node)
  })

  it('that is a symbolic link is served, and locked against a second node that uses the real path', async () => {
    const { node, real } = await servedByLink()
    await node.start()
    const second = await place.node(real)
    expect(await refusal(second)).toContain('DATA_DIR_LOCKED')
    await node.stop()
    await expectKept(second)
  })

  it('that is a dangling link fails with its path and status 1, and is served once the target is restored', async () => {
    const { node, real, link } = await servedByLink()
    await rename(real, `${real}.elsewhere`)
    expect(await refusal(node)).toContain(link)
    await rename(`${real}.elsewhere`, real)
    await expectKept(node)
  })

  it('that is a regular file fails with its path and status 1', async () => {
    const file = join(import.meta.dirname, 'README.md')
    const node = await place.node(file)
    expect(await refusal(node)).toContain(file)
  })
})
