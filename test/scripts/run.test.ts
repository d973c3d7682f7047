/** Tests scripts/run.mjs in a small project with a fake npm, so that each case is fast. */
import { execFile, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { chmod, copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'

const bootstrap = join(dirname(dirname(dirname(fileURLToPath(import.meta.url)))), 'scripts/run.mjs')

interface Finished {
  readonly code: number | string | null | undefined
  readonly stdout: string
  readonly stderr: string
}

/** Records each call, sleeps briefly, and creates the files that npm would. */
const FAKE_NPM = `#!/bin/sh
echo "$@" >> ../npm-calls
sleep 0.3
rm -rf node_modules
mkdir -p node_modules/tool/bin
echo '{"bin":{"hammer":"bin/hammer.js"}}' > node_modules/tool/package.json
echo 'console.log("hammer", process.argv[2])' > node_modules/tool/bin/hammer.js
`

describe('scripts/run.mjs', () => {
  let directory: string
  let project: string

  const write = (path: string, text: string) => writeFile(join(project, path), text)
  const calls = async (): Promise<string[]> =>
    (await readFile(join(directory, 'npm-calls'), 'utf8').catch(() => '')).trim().split('\n').filter(Boolean)
  const environment = (PATH = `${directory}/bin:/usr/bin:/bin`): NodeJS.ProcessEnv => ({ PATH })
  const run = (args: readonly string[], env = environment()) =>
    new Promise<Finished>((resolve) => {
      execFile(process.execPath, [join(project, 'scripts/run.mjs'), ...args], { cwd: directory, env }, (error, stdout, stderr) => {
        resolve({ code: error === null ? 0 : error.code, stdout, stderr })
      })
    })
  const installFakeNpm = async (script: string): Promise<void> => {
    await mkdir(join(directory, 'bin'), { recursive: true })
    await writeFile(join(directory, 'bin/npm'), script)
    await chmod(join(directory, 'bin/npm'), 0o755)
  }

  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'tidemark-run-'))
    project = join(directory, 'project')
    await mkdir(join(project, 'scripts'), { recursive: true })
    await copyFile(bootstrap, join(project, 'scripts/run.mjs'))
    await write('package.json', JSON.stringify({ devDependencies: { tool: '1.0.0', node: '26.15.1' } }))
    await write('package-lock.json', JSON.stringify({ packages: { '': { devDependencies: { tool: '1.0.0', node: '26.15.1' } } } }))
    await write('show.ts', 'const shown: string = process.cwd()\nconsole.log(shown, process.argv.slice(2).join())\nprocess.exit(7)\n')
    await installFakeNpm(FAKE_NPM)
  })

  afterEach(() => rm(directory, { recursive: true, force: true, maxRetries: 5 }))

  it('installs, runs a TypeScript file with its arguments in the working directory, and exits with its status', async () => {
    const { code, stdout, stderr } = await run(['show.ts', 'a', '--b'])
    expect({ code, stdout }).toEqual({ code: 7, stdout: `${directory} a,--b\n` })
    expect(stderr).toBe('tidemark: installing its packages, once ...\n')
    expect(await calls()).toHaveLength(1)
  })

  it('shows the number of installed packages on a terminal', async (context) => {
    if (!existsSync('/usr/bin/script')) return context.skip('needs script, which gives a program a terminal')
    const packages = { 'node_modules/tool': { version: '1.0.0' }, 'node_modules/other': { version: '1.0.0' } }
    await write('package-lock.json', JSON.stringify({ packages }))
    const half = 'mkdir -p node_modules/other node_modules/tool; echo "{}" > node_modules/tool/package.json'
    await installFakeNpm(`#!/bin/sh\n${half}\nwhile [ ! -e ../go-on ]; do sleep 0.1; done\n`)
    const child = spawn('/usr/bin/script', ['-qec', `"${process.execPath}" "${join(project, 'scripts/run.mjs')}" show.ts`, '/dev/null'], {
      env: environment(),
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    const ended = new Promise((resolve) => child.on('close', resolve))
    let shown = ''
    const isHalf = new Promise<void>((resolve) => {
      child.stdout.setEncoding('utf8').on('data', (text: string) => {
        shown += text
        if (/\d+ s: 1 of 2 packages/.test(shown)) resolve()
      })
    })
    await Promise.race([isHalf, ended])
    await writeFile(join(directory, 'go-on'), '')
    expect(await ended, shown).toBe(7)
    expect(shown.split('\r\x1b[K').length, 'the line is written anew, then goes').toBeGreaterThan(2)
  })

  it('reports a failing registry while npm retries, and hides successful requests', async () => {
    const line = 'npm http fetch GET'
    const answer = `echo "${line} 200 https://registry.test/a 12ms (cache miss)" >&2`
    const failure = `echo "${line} https://registry.test/tool attempt 1 failed with ECONNREFUSED" >&2`
    await installFakeNpm(FAKE_NPM.replace('sleep 0.3', `${answer}\n${failure}`))
    const { code, stderr } = await run(['show.ts'])
    expect(code).toBe(7)
    expect(stderr).toBe('tidemark: installing its packages, once ...\ntidemark: registry.test fails (ECONNREFUSED); npm tries again\n')
  })

  it('skips the `prepare` script during its own installation', async () => {
    const prepare = `"${process.execPath}" scripts/run.mjs show.ts && echo prepared > ../prepared`
    await installFakeNpm(FAKE_NPM.replace('sleep 0.3', prepare))
    expect((await run(['show.ts'])).code).toBe(7)
    expect(await readFile(join(directory, 'prepared'), 'utf8')).toBe('prepared\n')
  })

  it('reinstalls only when the package files change', async () => {
    await run(['show.ts'])
    expect((await run(['show.ts'])).stderr).toBe('')
    expect(await calls()).toHaveLength(1)
    await write('package-lock.json', JSON.stringify({ packages: { '': {}, 'node_modules/other': { version: '2.0.0' } } }))
    await run(['show.ts'])
    expect(await calls()).toHaveLength(2)
  })

  it('does not reinstall after a manual npm install', async () => {
    await run(['show.ts'])
    const packages = {
      '': { devDependencies: { tool: '1.1.0' } },
      'node_modules/tool': { version: '1.1.0' },
      'node_modules/for-mac': { version: '1.0.0', optional: true },
    }
    await write('package.json', JSON.stringify({ devDependencies: { tool: '1.1.0' } }))
    await write('package-lock.json', JSON.stringify({ packages }))
    await write('node_modules/.package-lock.json', JSON.stringify({ packages: { 'node_modules/tool': { version: '1.1.0' } } }))
    expect((await run(['show.ts'])).stderr).toBe('')
    expect(await calls()).toHaveLength(1)
  })

  it('installs once when several processes start concurrently', async () => {
    const runs = await Promise.all([1, 2, 3].map(() => run(['show.ts'])))
    expect(runs.map(({ code }) => code)).toEqual([7, 7, 7])
    expect(await calls()).toHaveLength(1)
  })

  it('takes over the lock of a process that died', async () => {
    const dead = await new Promise<number>((resolve) => {
      const child = spawn(process.execPath, ['-e', '0'])
      child.on('close', () => resolve(child.pid ?? 0))
    })
    await write('.install-lock', String(dead))
    expect((await run(['show.ts'])).code).toBe(7)
  })

  it('runs the JavaScript entry point of a tool from a dependency', async () => {
    expect((await run(['hammer', 'nail'])).stdout).toBe('hammer nail\n')
  })

  it('puts its Node.js and node_modules/.bin first on the PATH of the child', async () => {
    await write('path.ts', 'console.log(process.env.PATH)')
    const { stdout } = await run(['path.ts'])
    expect(stdout.split(':').slice(0, 2)).toEqual([dirname(process.execPath), join(project, 'node_modules/.bin')])
  })

  it('forwards a signal and exits with the status of the child', async () => {
    await write('wait.ts', "process.on('SIGTERM', () => process.exit(42))\nsetInterval(() => {}, 1000)\nconsole.log('ready')\n")
    const child = spawn(process.execPath, [join(project, 'scripts/run.mjs'), 'wait.ts'], {
      env: environment(),
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    const ended = new Promise((resolve) => child.on('close', resolve))
    await new Promise((resolve) => child.stdout.once('data', resolve))
    child.kill('SIGTERM')
    expect(await ended).toBe(42)
  })

  it('terminates the child when the shell that npm started is killed by a signal', async () => {
    await write('wait.ts', "process.on('SIGTERM', () => process.exit(0))\nsetInterval(() => {}, 1000)\nconsole.log('ready')\n")
    const command = `"${process.execPath}" "${join(project, 'scripts/run.mjs')}" wait.ts; true`
    const shell = spawn('sh', ['-c', command], {
      env: { ...environment(), npm_lifecycle_event: 'start' },
      stdio: ['ignore', 'pipe', 'ignore'],
    })
    await new Promise((resolve) => shell.stdout.once('data', resolve))
    const outputClosed = new Promise((resolve) => shell.stdout.once('close', resolve))
    shell.kill('SIGTERM')
    await outputClosed
  })

  it('reports a missing npm in one line', async () => {
    const { code, stderr } = await run(['show.ts'], environment('/nonexistent'))
    expect(code).toBe(1)
    expect(stderr).toMatch(
      /cannot install its packages, because npm does not start \(ENOENT\); install Node\.js with npm, then try again\n$/,
    )
  })

  it('shows the output of a failed npm, followed by a one-line summary', async () => {
    await installFakeNpm('#!/bin/sh\necho "npm error network is gone" >&2\nexit 1\n')
    const { code, stderr } = await run(['show.ts'])
    expect(code).toBe(1)
    expect(stderr).toMatch(
      /npm error network is gone\ntidemark: cannot install its packages, because `npm ci` failed as it says above; .*\n$/,
    )
    await installFakeNpm(FAKE_NPM)
    expect((await run(['show.ts'])).code, 'the lock was released').toBe(7)
  })

  it.each([
    ['a missing file', ['gone.ts']],
    ['a missing tool', ['gone']],
    ['nothing', []],
  ])('prints a one-line error when the target is %s', async (_, args) => {
    const { code, stderr } = await run(args)
    expect(code).toBe(1)
    expect(stderr).toContain(
      `tidemark: "${args[0] ?? ''}" is neither a file of the project (.ts, .mjs) nor a tool of its packages; check the spelling\n`,
    )
  })

  it('reports a damaged project in one line', async () => {
    await rm(join(project, 'package-lock.json'))
    const { code, stderr } = await run(['show.ts'])
    expect(code).toBe(1)
    expect(stderr).toMatch(/^tidemark: ENOENT.*package-lock\.json.*`git status` shows it\n$/)
  })
})
