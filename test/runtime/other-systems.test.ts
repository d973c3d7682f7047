/** Runs the code for Windows and macOS on this system, with `process.platform` replaced. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import fs from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { retryWhileBusy, retryWhileBusySync } from '../../runtime/busy-files.ts'
import { nodeFiles } from '../../runtime/node-files.ts'

const ROOT = join(import.meta.dirname, '../..')

/** Replaces the platform until the test ends, and returns an empty directory. */
async function simulate(value: NodeJS.Platform): Promise<string> {
  const directory = await fs.mkdtemp(join(tmpdir(), 'tidemark-systems-'))
  const { platform } = process
  Object.defineProperty(process, 'platform', { value })
  onTestFinished(async () => {
    Object.defineProperty(process, 'platform', { value: platform })
    vi.restoreAllMocks()
    vi.unstubAllEnvs()
    syncBuiltinESMExports()
    await fs.rm(directory, { recursive: true })
  })
  return directory
}

const failure = (code: string): Error => Object.assign(new Error(code), { code })

describe('a file that another program has open', () => {
  it('is renamed, removed and locked on Windows once it is closed', async () => {
    const directory = await simulate('win32')
    const names = ['rename', 'rm', 'link', 'truncate'] as const
    const spies = names.map((name) => vi.spyOn(fs, name).mockRejectedValueOnce(failure('EPERM')).mockRejectedValueOnce(failure('EBUSY')))
    syncBuiltinESMExports()
    await fs.writeFile(join(directory, 'a'), '')
    await nodeFiles.rename(join(directory, 'a'), join(directory, 'b'))
    await nodeFiles.remove(join(directory, 'b'))
    await (await nodeFiles.lock(join(directory, 'lock'))).release()
    expect(await fs.readdir(directory)).toEqual(['lock.1'])
    for (const spy of spies) expect(spy.mock.calls.length).toBeGreaterThan(2)
  })

  it.for([
    { platform: 'linux', code: 'EPERM' },
    { platform: 'win32', code: 'ENOENT' },
  ] as const)('is not assumed for $code on $platform', async ({ platform, code }) => {
    await simulate(platform)
    const operation = vi.fn<() => Promise<void>>(() => Promise.reject(failure(code)))
    await expect(retryWhileBusy(operation)).rejects.toThrow(code)
    expect(operation).toHaveBeenCalledOnce()
  })

  it('fails the operation if it stays open', async () => {
    await simulate('win32')
    vi.spyOn(Atomics, 'wait').mockReturnValue('timed-out')
    const operation = vi.fn<() => void>(() => {
      throw failure('EBUSY')
    })
    expect(() => retryWhileBusySync(operation)).toThrow('EBUSY')
    expect(operation).toHaveBeenCalledTimes(12)
  })
})

describe.for([
  { platform: 'darwin', program: 'ps', future: 'Fri Jan  1 00:00:00 2100', past: 'Sat Jan  1 00:00:00 2000' },
  { platform: 'win32', program: 'powershell.exe', future: 'Fri, 01 Jan 2100 00:00:00 GMT', past: 'Sat, 01 Jan 2000 00:00:00 GMT' },
] as const)('the directory lock on $platform', ({ platform, program, future, past }) => {
  it('is taken over only if the process with its pid is known to be newer than the lock', async () => {
    const directory = await simulate(platform)
    const path = join(directory, 'lock')
    const code = `import { nodeFiles } from './runtime/node-files.ts'; await nodeFiles.lock(process.argv[1]); console.log(); process.stdin.resume()`
    const holder = spawn(process.execPath, ['--input-type=module', '-e', code, path], { cwd: ROOT })
    onTestFinished(() => void holder.kill())
    await once(holder.stdout, 'data')
    await expect(nodeFiles.lock(path)).rejects.toMatchObject({ code: 'ELOCKED' })
    vi.stubEnv('PATH', directory)
    const install = (script: string) => fs.writeFile(join(directory, program), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
    for (const script of [`echo '${past}'`, 'exit 1', 'echo error 9999', 'echo']) {
      await install(script)
      await expect(nodeFiles.lock(path)).rejects.toMatchObject({ code: 'ELOCKED' })
    }
    await install(`echo '${future}'`)
    await (await nodeFiles.lock(path)).release()
  })
})

it('a checkout with the defaults of Git for Windows has the line endings that each launcher needs', async () => {
  const directory = await simulate(process.platform)
  const git = (...args: string[]) => execFileSync('git', ['-c', 'core.autocrlf=true', ...args], { cwd: directory, stdio: 'ignore' })
  const launchers = ['tidemark', 'cli/tidemark.mjs', 'tidemark.cmd']
  for (const name of ['.gitattributes', ...launchers]) await fs.cp(join(ROOT, name), join(directory, name))
  git('init')
  git('add', '.')
  git('checkout-index', '--all', '--prefix=checkout/')
  const texts = await Promise.all(launchers.map((name) => fs.readFile(join(directory, 'checkout', name), 'utf8')))
  expect(texts.map((text) => text.includes('\r\n'))).toEqual([false, false, true])
})
