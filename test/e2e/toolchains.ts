/**
 * Tests both packages with the tools of ordinary applications, in the projects of `projects/`. `package.test.ts` registers these tests, so
 * that the packages are built and packed only once.
 */
import { cp, mkdir, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { beforeAll, describe, expect, it } from 'vitest'
import * as library from '../../client/index.ts'
import { SCHEMA_TYPES } from '../../schemas/format.ts'
import { startTidemark } from '../../testing/index.ts'
import { checkNestGuide, checkNextGuide } from './guides.ts'
import { checkOnlyFormat } from './optional-packages.ts'
import { environmentWithNode, root, run, runOk } from './support.ts'

const PACKAGES = ['tidemark', 'tidemark-client'] as const

export interface Packed {
  /** An empty directory that has no `node_modules` above it. */
  readonly directory: string
  readonly tarballs: Readonly<Record<(typeof PACKAGES)[number], string>>
  /** An environment with the oldest supported Node.js on the PATH. */
  readonly env: NodeJS.ProcessEnv
}

const application = (name: string): string => `import { connect } from '${name}'
const compressions = ['none', 'gzip', 'snappy', 'lz4', 'zstd']
connect(process.env.ADDRESS).then(async (tm) => {
  await tm.admin.createTopic('events', { partitions: 1 })
  for (const compression of compressions) await tm.producer({ compression }).send('events', { value: compression.repeat(500) })
  const read = []
  for await (const { value } of tm.consumer('events', { start: 'earliest', end: 'now' })) read.push(String(value))
  const stop = new AbortController()
  let jobs = 0
  await tm.queue('events', { group: 'workers' }).work(() => { if (++jobs === 5) stop.abort() }, { signal: stop.signal })
  await tm.close()
  console.log(read.every((text, index) => text === compressions[index].repeat(500)), read.length, jobs, typeof globalThis.require)
})
`

/** An application and its handler module, whose first attempt blocks its thread and whose second one rejects the job. */
function threadedApplication(name: string, format: 'mjs' | 'cjs'): { readonly main: string; readonly handler: string } {
  const imports = format === 'mjs' ? `import { connect, Reject } from '${name}'` : `const { connect, Reject } = require('${name}')`
  const main = `${imports}
connect(process.env.ADDRESS).then(async (tm) => {
  await tm.admin.createTopic('jobs', { partitions: 1 })
  await tm.producer().send('jobs', { value: 'job' })
  const onError = (error) => { console.log(error.code ?? error.message); if (error instanceof Reject) tm.close() }
  await tm.queue('jobs', { group: 'g' }).work(new URL(process.argv[2]), { timeout: 500, retry: { backoff: 0 }, onError })
    .catch((error) => { console.log(error.message); return tm.close() })
})`
  const exported = format === 'mjs' ? 'await 0; export default' : 'module.exports ='
  return { main, handler: `${imports}\n${exported} (job) => { while (job.attempt === 1); throw new Reject(String(job.value)) }` }
}

export function describeToolchains(packed: () => Packed): void {
  const path = (...parts: readonly string[]): string => join(packed().directory, ...parts)
  const within = (project: string) => ({ cwd: path(project), env: packed().env })
  const tool = (name: string, project = 'tools'): string => path(project, 'node_modules/.bin', name)
  const install = (project: string, ...tarballs: readonly string[]) =>
    runOk('npm', ['install', ...tarballs, '--ignore-scripts', '--no-audit', '--no-fund'], within(project))

  async function createProject(name: string): Promise<void> {
    await mkdir(path(name))
    await writeFile(path(name, 'package.json'), '{ "private": true }')
  }

  async function runAgainstNode(...args: readonly string[]): Promise<string> {
    await using node = await startTidemark()
    const { code, stdout, stderr } = await run('node', args, { cwd: path(), env: { ...packed().env, ADDRESS: node.address } })
    expect({ code, stderr }).toEqual({ code: 0, stderr: '' })
    return stdout
  }

  describe('toolchains', () => {
    beforeAll(async () => {
      await cp(join(root, 'test/e2e/projects'), path(), { recursive: true })
      await install('tools')
      await install('nest', packed().tarballs.tidemark)
      await install('express', ...Object.values(packed().tarballs))
    })

    it('passes the Jest tests of a NestJS project, and lets Jest exit', async () => {
      const { stderr } = await runOk(tool('jest', 'nest'), ['--no-color', '--cacheDirectory', path('jest-cache')], within('nest'))
      expect(stderr).toMatch(/^Tests: +(\d+) passed, \1 total$/m)
      expect(stderr).not.toContain('torn down')
    })

    it('runs the NestJS guide', () => checkNestGuide(within('nest')))

    it('runs the Next.js guide', async () => {
      await install('next', packed().tarballs.tidemark)
      await checkNextGuide(within('next'))
    })

    describe.each(['before', 'after'])('with fake timers that are installed %s the import', (FAKE) => {
      const options = () => ({ cwd: path('nest/fake-timers'), env: { ...packed().env, FAKE } })

      it('works under Jest', async () => {
        await runOk(
          tool('jest', 'nest'),
          ['--config', '{"transform":{}}', '--cacheDirectory', path('jest-cache'), 'jest.spec.js'],
          options(),
        )
      })

      it('works under Vitest', async () => {
        await runOk(process.execPath, [join(root, 'node_modules/vitest/vitest.mjs'), 'run', '--globals', 'vitest.spec.mjs'], options())
      })

      it('works under node:test', async () => {
        await runOk('node', ['node.cjs'], options())
      })
    })

    it('sends a record, consumes it and runs a job in a CommonJS Express project', async () => {
      expect(await runAgainstNode('--no-experimental-require-module', 'express/app.js')).toBe('{"consumed":9,"job":9}\n')
    })

    it('loads every part of the library without an ES module or import(), which Jest does not support', async () => {
      const dist = path('express/node_modules/tidemark/dist')
      const files = new Set((await readdir(dist, { recursive: true })).filter((file) => /^(client|testing|library)\/.*\.cjs$/.test(file)))
      let code = ''
      for (const file of files) {
        const text = await readFile(join(dist, file), 'utf8')
        // `tidemark/testing` loads the server's chunks, which share a directory with those of the CLI.
        for (const [, id = ''] of text.matchAll(/\brequire\("(\.[^"]+)"\)/g)) files.add(join(file, '..', id))
        code += text
      }
      expect(code.match(/(?<![\w.#])import\(.*/g)).toBeNull()
      const program = [...new Set(code.match(/\brequire\("[^."][^"]*"\)/g)), ...Array.from(files, (file) => `require("./${file}")`)].join(
        '\n',
      )
      await runOk('node', ['--no-experimental-require-module', '-e', program], { cwd: dist, env: packed().env })
    })

    it('has every export in both packages and both module formats, and shares errors and typed topics between them', async () => {
      expect(JSON.parse(await runAgainstNode('express/copies.mjs'))).toEqual(PACKAGES.map(() => Object.keys(library).sort()))
    })

    it('has the schema codecs in both packages, and the registry in tidemark/testing', async () => {
      expect(await run('node', ['schemas.mjs'], within('express'))).toEqual({ code: 0, stdout: '', stderr: '' })
    })

    it.each(SCHEMA_TYPES)('needs only the packages of %s for that codec, and names those that other codecs lack', async (type) => {
      await checkOnlyFormat(type, path('express/node_modules/tidemark-client'), path(`only-${type}`), tool('esbuild'))
    })

    it.each(['commonjs', 'node16'])('type-checks with TypeScript 5.4 and "module": "%s"', async (module) => {
      const options = ['--noEmit', '--strict', '--skipDefaultLibCheck', '--target', 'es2020', '--lib', 'es2020', '--module', module]
      await runOk(tool('tsc', 'express'), ['types.ts', ...options], within('express'))
    })

    it('installs tidemark-client without server code, native add-ons or install scripts', async () => {
      await createProject('client')
      await install('client', packed().tarballs['tidemark-client'])
      const { stdout } = await runOk('du', ['-sk', 'node_modules'], within('client'))
      console.log(`the installed client has ${Number.parseInt(stdout, 10)} KiB`)
      const packages = (await readdir(path('client/node_modules'))).filter((name) => !name.startsWith('.'))
      expect(packages).toEqual(['lru-cache', 'lz4js', 'murmurhash3js', 'snappyjs', 'tidemark-client', 'workerpool'])
      expect(await readFile(path('client/package-lock.json'), 'utf8')).not.toContain('hasInstallScript')
      const files = await readdir(path('client/node_modules'), { recursive: true })
      expect(files.filter((file) => /\.(node|gyp)$/.test(file))).toEqual([])
      const own = files.filter((file) => /^tidemark-client\/.*\.c[jt]s$/.test(file))
      const code = (await Promise.all(own.map((file) => readFile(path('client/node_modules', file), 'utf8')))).join('\n')
      // The bundler marks each source file with a comment.
      expect(new Set(code.match(/(?<=^\/\/ )\w+(?=\/\S+\.js$)/gm))).toEqual(new Set(['client', 'protocol', 'runtime', 'schemas']))
      expect(code.match(/^(import|export) .* from ["'](?!\.|node:).*/gm)).toBeNull()
      await writeFile(path('client/application.mjs'), application('tidemark-client'))
      expect(await runAgainstNode('client/application.mjs')).toBe('true 5 5 undefined\n')
      for (const [name, text] of Object.entries(threadedApplication('tidemark-client', 'mjs')))
        await writeFile(path(`client/${name}.mjs`), text)
      expect(await runAgainstNode('client/main.mjs', pathToFileURL(path('client/handler.mjs')).href)).toBe('STALLED\njob\n')
    })

    describe.each(PACKAGES)('%s', (name) => {
      it.each(['esm', 'cjs'])('sends, consumes and runs jobs in every compression from an esbuild bundle: %s', async (format) => {
        const file = path(`${name}.${format === 'esm' ? 'mjs' : 'cjs'}`)
        const options = ['--bundle', '--minify', '--platform=node', `--format=${format}`, `--outfile=${file}`, '--log-level=warning']
        expect((await runOk(tool('esbuild'), options, { ...within('express'), input: application(name) })).stderr).toBe('')
        console.log(`the bundle has ${(await stat(file)).size} bytes`)
        expect(await runAgainstNode(file)).toBe('true 5 5 undefined\n')
      })

      it.each(['mjs', 'cjs'] as const)('runs and terminates handlers in threads, unless it is bundled: %s', async (format) => {
        const { main, handler } = threadedApplication(name, format)
        const url = pathToFileURL(path(`express/handler.${format}`))
        await writeFile(url, handler)
        await writeFile(path(`express/threads.${format}`), main)
        expect(await runAgainstNode(`express/threads.${format}`, url.href)).toBe('STALLED\njob\n')
        const options = ['--bundle', '--platform=node', `--format=${format === 'mjs' ? 'esm' : 'cjs'}`, `--outfile=../threads.${format}`]
        await runOk(tool('esbuild'), options, { ...within('express'), input: main })
        expect(await runAgainstNode(`threads.${format}`, url.href)).toContain('mark it as external')
      })

      it('passes publint', async () => {
        const args = [join(root, 'node_modules/publint/src/cli.js'), path('express/node_modules', name), '--strict', '--pack', 'false']
        expect((await runOk(process.execPath, args, within('express'))).stdout).toContain('All good!')
      })

      it('passes attw', async () => {
        const { stdout } = await runOk(tool('attw'), [packed().tarballs[name], '--no-definitely-typed'], within('tools'))
        expect(stdout).toContain('No problems found')
      })

      it('installs with the pnpm command of the install guide', async () => {
        const guide = await readFile(join(root, 'docs/start/installation.md'), 'utf8')
        const flags = name === 'tidemark' ? (/`pnpm add (--.+?) TARBALL`/.exec(guide)?.[1]?.split(' ') ?? []) : []
        const project = `pnpm-${name}`
        const pnpm = (...args: readonly string[]) =>
          runOk(tool('pnpm'), [...args, '--store-dir', path('pnpm-store')], { cwd: path(project), env: environmentWithNode() })
        await createProject(project)
        await pnpm('add', ...flags, packed().tarballs[name])
        // Later installations of the project need no flags.
        await rm(path(project, 'node_modules'), { recursive: true })
        await pnpm('install')
        const start = "require('tidemark/testing').startTidemark({ storage: 'disk' }).then((node) => node.close())"
        await runOk('node', ['-e', name === 'tidemark' ? start : `require('${name}')`], within(project))
      })
    })
  })
}
