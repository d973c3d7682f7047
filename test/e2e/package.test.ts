/**
 * Tests the npm package as a user gets it. The package is packed, installed in another project without install scripts, imported,
 * type-checked, bundled, and run on the oldest supported Node.js version.
 */
import { existsSync } from 'node:fs'
import { isBuiltin } from 'node:module'
import { copyFile, cp, mkdir, readdir, readFile, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { VERSION } from '../../protocol/version.ts'
import { freePort } from '../support/node-process.ts'
import { avroRecord, TestRegistry } from '../support/registry.ts'
import { parseSource } from '../architecture/source.ts'
import { checkLinks } from '../architecture/text-rules.ts'
import { runExamples } from '../integration/docs/pages.ts'
import {
  environmentWithNode,
  fetchNode,
  NEWEST_NODE,
  OLDEST_NODE,
  UNSUPPORTED_NODE,
  root,
  run,
  runOk,
  Server,
  temporaryDirectory,
} from './support.ts'
import { checkReplacedInstallation } from './replaced-installation.ts'
import { describeToolchains } from './toolchains.ts'

const TOO_OLD = 'tidemark needs Node 26.15 or newer'

describe('the packed package', () => {
  let directory: Awaited<ReturnType<typeof temporaryDirectory>>
  let projects: typeof directory
  let tarball: string
  let clientTarball: string
  let installed: string
  let oldest: string
  let env: NodeJS.ProcessEnv
  const node = (name: string) => run(oldest, [name], { cwd: directory.path, env })
  const write = (name: string, text: string) => writeFile(join(directory.path, name), text)

  /** Bundles a program and all its imports into one file with esbuild, and returns the path of that file. */
  const bundle = async (name: string, format: string): Promise<string> => {
    const file = join(directory.path, name.replace('.mjs', format === 'esm' ? '.esm.js' : '.cjs'))
    const args = [name, '--bundle', '--platform=node', `--format=${format}`, `--outfile=${file}`, '--log-level=warning']
    await runOk(join(directory.path, 'node_modules/.bin/esbuild'), args, { cwd: directory.path, env })
    return file
  }

  beforeAll(async () => {
    directory = await temporaryDirectory()
    projects = await temporaryDirectory()
    await mkdir(join(directory.path, 'node'))
    const packing = runOk('npm', ['pack', '--pack-destination', directory.path], { cwd: root })
    oldest = (await Promise.all([fetchNode(OLDEST_NODE, join(directory.path, 'node')), packing]))[0]
    env = environmentWithNode(oldest)
    await runOk('npm', ['pack', './dist/tidemark-client', '--pack-destination', directory.path], { cwd: root })
    tarball = join(directory.path, `tidemark-${VERSION}.tgz`)
    clientTarball = join(directory.path, `tidemark-client-${VERSION}.tgz`)
    await write('package.json', JSON.stringify({ name: 'consumer', private: true, type: 'module' }))
    await runOk('npm', ['install', tarball, 'esbuild@0.28', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd: directory.path, env })
    installed = join(directory.path, 'node_modules/tidemark')
  })

  afterAll(() => Promise.all([directory, projects].map(async (one) => one?.[Symbol.asyncDispose]())))

  it('contains only the built code, the .proto files, the documentation and the examples', async () => {
    const { stdout } = await runOk('tar', ['-tzf', tarball], { cwd: directory.path })
    const files = stdout
      .trim()
      .split('\n')
      .map((file) => file.replace(/^package\//, ''))
    for (const file of [
      'LICENSE',
      'README.md',
      'CHANGELOG.md',
      'package.json',
      'dist/cli/tidemark.mjs',
      'protocol/proto/tidemark/v1/log.proto',
    ]) {
      expect(files).toContain(file)
    }
    const expected =
      /^(LICENSE|README\.md|(CHANGELOG|CONTRIBUTING|SECURITY)\.md|docs\/.+\.(md|png|svg)|examples\/.+\.(md|ts)|deploy\/.+|package\.json|dist\/.+\.(js|d\.c?ts|mjs|cjs)|dist\/(cli|console|library)\/licenses\.txt|dist\/console\/.+\.(html|js|css|svg)\.br|protocol\/proto\/.+\.(proto|yaml))$/
    expect(files.filter((file) => !expected.test(file))).toEqual([])
    console.log(`the package has ${(await stat(tarball)).size} bytes`)
  })

  it.each([
    ['tidemark', 'console', ['diff', 'preact', 'uplot']],
    ['tidemark', 'cli', ['@bufbuild/protobuf', 'jose', 'leven', 'tinyqueue']],
    ['tidemark', 'library', ['@bufbuild/protobuf', '@grpc/grpc-js', '@js-sdsl/ordered-map', 'leven']],
    ['tidemark-client', 'library', ['@bufbuild/protobuf', '@grpc/grpc-js', '@js-sdsl/ordered-map', 'leven']],
  ])('has the versions and licenses of the packages that %s bundles in its %s', async (packed, part, names) => {
    const args = ['-xzOf', `${packed}-${VERSION}.tgz`, `package/dist/${part}/licenses.txt`]
    const { stdout } = await runOk('tar', args, { cwd: directory.path })
    expect(stdout.match(/^[@a-z]\S*(?= \d+\.\d+\.\d+\S* \()/gm)).toEqual(names)
    // This package ships no license file.
    for (const name of names.filter((one) => one !== '@bufbuild/protobuf')) {
      const read = (path: string) => readFile(join(root, 'node_modules', name, path), 'utf8')
      const [file = ''] = (await readdir(join(root, 'node_modules', name))).filter((one) => /^license/i.test(one))
      const { version, license } = JSON.parse(await read('package.json'))
      expect(stdout).toContain(`${name} ${version} (${license})\n\n${await read(file)}`)
    }
  })

  it('has no broken link in its pages', async () => {
    const pages = (await readdir(installed, { recursive: true })).filter((path) => /^([^/]+|(docs|examples|deploy)\/.+)\.md$/.test(path))
    expect(pages).toContain('docs/clients/connecting.md')
    const isPacked = (path: string): boolean => existsSync(join(installed, path))
    for (const page of pages) expect(checkLinks(page, await readFile(join(installed, page), 'utf8'), isPacked)).toEqual([])
  })

  it('declares exactly the dependencies that its code imports', async () => {
    const files = (await readdir(join(installed, 'dist'), { recursive: true })).filter((name) => /\.[mc]?js$/.test(name))
    const texts = await Promise.all(files.map((name) => readFile(join(installed, 'dist', name), 'utf8')))
    const sources = files.map((name, index) => parseSource(name, texts[index] ?? ''))
    // Also collect `require` calls, because the CLI and the library are CommonJS.
    const required = texts.flatMap((text) =>
      [...text.matchAll(/(?:\brequire|\.href\)|\.url\))\("([^"]+)"\)/g)].map(([, name = '']) => name),
    )
    const imported = [...required, ...sources.flatMap(({ imports }) => imports.map(({ specifier }) => specifier))].filter(
      (name) => !name.startsWith('.'),
    )
    const packages = imported
      .filter((name) => !isBuiltin(name))
      .map((name) =>
        name
          .split('/')
          .slice(0, name.startsWith('@') ? 2 : 1)
          .join('/'),
      )
    const { dependencies, optionalDependencies, peerDependencies } = JSON.parse(await readFile(join(installed, 'package.json'), 'utf8'))
    // The bundled grpc-js is declared for audits, which must see the version that is in use.
    const licenses = await readFile(join(installed, 'dist/library/licenses.txt'), 'utf8')
    expect(licenses).toContain(`@grpc/grpc-js ${dependencies['@grpc/grpc-js']} (`)
    expect([...new Set([...packages, '@grpc/grpc-js'])].sort()).toEqual(
      Object.keys({ ...dependencies, ...optionalDependencies, ...peerDependencies }).sort(),
    )
  })

  it('has a command that prints its version', async () => {
    const { stdout } = await runOk(join(directory.path, 'node_modules/.bin/tidemark'), ['version'], { cwd: directory.path, env })
    expect(stdout.trim()).toBe(VERSION)
  })

  it('runs the examples of its README on the oldest supported Node', async (context) => {
    await runExamples(context, 'README.md', { installation: { project: directory.path, node: oldest } })
  })

  it('runs the examples of its README on the newest supported Node', async (context) => {
    await using download = await temporaryDirectory()
    const newest = await fetchNode(NEWEST_NODE, download.path)
    await runExamples(context, 'README.md', { installation: { project: directory.path, node: newest } })
  })

  it('has the console and the schema registry', async () => {
    const command = join(installed, 'dist/cli/tidemark.mjs')
    await using server = new Server(oldest, [command, 'dev', '--temporary', '--port', '0'], { cwd: directory.path, env })
    const [, address = ''] = await server.said(/Console: (\S+)/)
    const page = await (await fetch(address)).text()
    const [script = ''] = /assets\/[\w-]+\.js/.exec(page) ?? []
    expect((await fetch(new URL(script, address))).headers.get('content-type')).toContain('javascript')
    expect(await new TestRegistry(new URL(address).origin).register('orders-value', avroRecord('Order'))).toBe(1)
  })

  it('keeps serving when another version is installed over its files, and asks for a restart instead of loading that code', async () => {
    const copy = join(directory.path, 'node_modules/replaced')
    await cp(installed, copy, { recursive: true })
    await checkReplacedInstallation(oldest, copy, env)
  })

  it('caches compiled code while the node runs, which V8 reuses at the next start', async () => {
    const cache = join(directory.path, 'compiled')
    const command = join(installed, 'dist/cli/tidemark.mjs')
    const options = { cwd: directory.path, env: { ...environmentWithNode(process.execPath), NODE_COMPILE_CACHE: cache } }
    await using server = new Server(process.execPath, [command, 'dev', '--temporary', '--port', '0'], options)
    await server.said(/Metrics/)
    const entries = () => readdir(cache, { recursive: true, withFileTypes: true })
    await expect.poll(async () => (await entries()).some((entry) => entry.isFile())).toBe(true)
    const next = () =>
      runOk(process.execPath, [command, 'version'], { ...options, env: { ...options.env, NODE_DEBUG_NATIVE: 'COMPILE_CACHE' } })
    await expect.poll(async () => (await next()).stderr).toMatch(/cli\/main\.cjs was accepted/)
  })

  it('reports an unsupported Node version in one sentence, from the command, the library and a bundle of it', async () => {
    expect(JSON.parse(await readFile(join(installed, 'package.json'), 'utf8')).engines.node).toBe('>=26.15')
    await using download = await temporaryDirectory()
    const old = await fetchNode(UNSUPPORTED_NODE, download.path)
    const onOld = (...args: readonly string[]) => run(old, args, { cwd: directory.path })
    const { code, stderr } = await onOld(join(installed, 'dist/cli/tidemark.mjs'), 'version')
    expect(code).toBe(1)
    expect(stderr).toMatch(new RegExp(`^error: ${TOO_OLD}, this is \\S+\\. Install a newer Node\\.\\n$`))
    await write('library.mjs', "import { connect } from 'tidemark'\nawait connect('127.0.0.1:1')\n")
    await write('testing.mjs', "import { startTidemark } from 'tidemark/testing'\nawait startTidemark()\n")
    await bundle('library.mjs', 'esm')
    for (const name of ['library.mjs', 'testing.mjs', 'library.esm.js']) {
      const { code, stderr } = await onOld(name)
      expect(code, name).toBe(1)
      expect(stderr, name).toContain(`Error: ${TOO_OLD}, this is `)
      expect(stderr, name).not.toMatch(/^ +at /m)
    }
  })

  it('gives a TypeScript project the types of the client and of the testing entry', async () => {
    await write(
      'consumer.ts',
      `import { connect, json, type Message, TidemarkError, topic } from 'tidemark'
import { protobuf } from 'tidemark/schemas'
import { startTidemark } from 'tidemark/testing'
import { type Value, ValueSchema } from '@bufbuild/protobuf/wkt'

await using node = await startTidemark()
await using tm = await connect(node.address)
const Orders = topic('orders', { key: 'string', value: json<{ total: number }>() })
const receipt: { readonly partition: number; readonly offset: bigint } = await tm.producer().send(Orders, { key: 'a', value: { total: 1 } })
export const offset: bigint = receipt.offset
export const isOurs = (error: unknown): error is TidemarkError => error instanceof TidemarkError
export const totalOf = (message: Message<string, { total: number }>): number => message.value?.total ?? 0
// @ts-expect-error: a record of another shape is refused
await tm.producer().send(Orders, { key: 'a', value: { total: 'one' } })
const Values = topic('values', { value: protobuf(ValueSchema) })
await tm.producer().send(Values, { value: { kind: { case: 'structValue', value: { fields: { a: {} } } } } })
for await (const { value } of tm.consumer(Values, { start: 'earliest' })) value satisfies Value | null
// @ts-expect-error: the value does not fit the case
await tm.producer().send(Values, { value: { kind: { case: 'numberValue', value: 'one' } } })
`,
    )
    const typeRoots = [join(root, 'node_modules/@types')]
    const compilerOptions = {
      strict: true,
      module: 'nodenext',
      target: 'esnext',
      lib: ['esnext'],
      noEmit: true,
      types: ['node'],
      typeRoots,
    }
    await write('tsconfig.json', JSON.stringify({ compilerOptions, files: ['consumer.ts'] }))
    const { stdout } = await run(process.execPath, [join(root, 'node_modules/typescript/bin/tsc'), '-p', '.'], { cwd: directory.path })
    expect(stdout).toBe('')
  })

  it('does not load native, server, schema, outbox or processor code with the client', async () => {
    await write(
      'loads.mjs',
      `import { registerHooks } from 'node:module'
const loaded = []
registerHooks({ load(url, context, next) { loaded.push(url); return next(url, context) } })
process.dlopen = (_, file) => { throw new Error('native code: ' + file) }
const { connect } = await import('tidemark')
console.log(JSON.stringify({ connect: typeof connect, loaded }))
`,
    )
    const { stdout, stderr } = await node('loads.mjs')
    expect(stderr).toBe('')
    const { connect, loaded }: { connect: string; loaded: string[] } = JSON.parse(stdout)
    expect(connect).toBe('function')
    const texts = await Promise.all(loaded.filter((url) => url.includes('/tidemark/dist/')).map((url) => readFile(new URL(url), 'utf8')))
    // The bundles mark each source file with a `// <module>/…` comment, which shows the modules that were loaded.
    const rooms = texts.flatMap((text) => [...text.matchAll(/^\/\/ (\w+)\//gm)].map(([, room = '']) => room))
    expect([...new Set(rooms)].sort()).toEqual(['client', 'protocol', 'runtime'])
    expect(texts.join('\n').match(/^\/\/ client\/(schemas|outbox|processor|streams)\/.*/gm)).toBeNull()
    // Stack traces need the names of functions and private methods.
    for (const name of [/function connect\(/, /async #\w{5,}\(/]) expect(texts.some((text) => name.test(text))).toBe(true)
    expect(loaded.filter((url) => /\/(level|classic-level|pino|prom-client|commander|avsc|ajv|protobufjs|@bufbuild)\//.test(url))).toEqual(
      [],
    )
  })

  it('loads the outbox and processors when they are first used', async () => {
    await write(
      'counts.mjs',
      `import { DatabaseSync } from 'node:sqlite'
import { json, postgresOutbox, sqliteOutbox, TidemarkError } from 'tidemark'
import { startTidemark } from 'tidemark/testing'
await using node = await startTidemark()
await using tm = await node.connect()
await tm.admin.createTopic('rows')
const db = new DatabaseSync(':memory:')
const outbox = sqliteOutbox(db)
outbox.send(db, 'rows', { value: 'first' })
void outbox.relay(tm)
const processor = tm.processor('rows', { group: 'counter', state: json(), directory: 'state' })
await processor.run({ record({ value }) { console.log(String(value)); void processor.close() } })
try { postgresOutbox() } catch (error) { console.log(error instanceof TidemarkError) }
`,
    )
    expect(await node('counts.mjs')).toMatchObject({ stdout: 'first\ntrue\n' })
  })

  it.each(['memory', 'disk'])('starts a real node in the process of a test, with its data in %s', async (storage) => {
    await write(
      'node.mjs',
      `import { TidemarkError } from 'tidemark'
import { startTidemark } from 'tidemark/testing'
const node = await startTidemark({ storage: '${storage}' })
const tm = await node.connect()
const missing = await tm.admin.describeTopic('missing').catch((error) => error)
if (missing.constructor !== TidemarkError) throw new Error('the client comes from another copy of the library')
await tm.admin.createTopic('greetings', { partitions: 1 })
await tm.producer().send('greetings', { key: 'a', value: 'hello' })
for await (const message of tm.consumer('greetings', { start: 'earliest' })) {
  console.log(String(message.key), String(message.value), message.offset)
  break
}
await node.close()
`,
    )
    const { code, stdout, stderr } = await node('node.mjs')
    expect({ code, stdout, stderr }).toEqual({ code: 0, stdout: 'a hello 0n\n', stderr: '' })
  })

  it('runs a node on disk without its optional dependencies', async () => {
    await using lean = await temporaryDirectory()
    await writeFile(join(lean.path, 'package.json'), JSON.stringify({ private: true, type: 'module' }))
    await runOk('npm', ['install', tarball, '--omit=optional', '--no-audit', '--no-fund'], { cwd: lean.path, env })
    const program = `import { startTidemark } from 'tidemark/testing'
await using node = await startTidemark({ storage: 'disk' })
const tm = await node.connect()
console.log((await tm.admin.describeCluster()).nodes.length)
`
    await writeFile(join(lean.path, 'program.js'), program)
    expect(await run(oldest, ['program.js'], { cwd: lean.path, env })).toEqual({ code: 0, stdout: '1\n', stderr: '' })
  })

  it('serves TLS, authentication, HTTP, server-sent events and a queue on the oldest supported Node', async () => {
    const command = join(installed, 'dist/cli/tidemark.mjs')
    const options = { cwd: directory.path, env }
    await runOk(oldest, [command, 'cert', 'create', '--out', 'certs', '--host', '127.0.0.1'], options)
    const address = `127.0.0.1:${await freePort()}`
    const tls = ['--tls-ca', 'certs/ca.pem', '--tls-cert', 'certs/node.pem', '--tls-key', 'certs/node.key', '--set', 'tls.client_auth=want']
    const serve = ['serve', '--listen', address, '--data-dir', 'smoke-data', '--log-format', 'json', '--set', 'auth.mode=required']
    await using server = new Server(oldest, [command, ...serve, ...tls], options)
    await server.said(/"node\.started"/)
    await copyFile(join(root, 'test/e2e/package-smoke.mjs'), join(directory.path, 'smoke.mjs'))
    const done = await run(oldest, ['smoke.mjs', address], { ...options, env: { ...env, NODE_EXTRA_CA_CERTS: 'certs/ca.pem' } })
    expect(done, server.output).toEqual({ code: 0, stdout: `passed on ${OLDEST_NODE}\n`, stderr: '' })
  })

  describeToolchains(() => ({ directory: projects.path, tarballs: { tidemark: tarball, 'tidemark-client': clientTarball }, env }))
})
