/** Tests tracing with the packed package, installed by pnpm without hoisting: as an ES module, from CommonJS, and in bundles. */
import { mkdir, readdir, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { startTidemark } from '../../testing/index.ts'
import { environmentWithNode, root, run, runOk, temporaryDirectory } from './support.ts'

const PROGRAM = `
const exporter = new sdk.InMemorySpanExporter()
connect(process.env.ADDRESS).then(async (tm) => {
  const topic = process.env.TOPIC
  await tm.admin.createTopic(topic, { partitions: 1 })
  new sdk.NodeTracerProvider({ spanProcessors: [new sdk.SimpleSpanProcessor(exporter)] }).register()
  await tm.producer().send(topic, { value: 'x' })
  await tm.consumer(topic, { start: 'earliest', end: 'now' }).run(() => {})
  await tm.close()
  const [send, handler] = exporter.getFinishedSpans()
  console.log(send.name, handler.name, handler.parentSpanContext.spanId === send.spanContext().spanId)
})
`

/** The SDK is CommonJS and requires built-in modules, so an ESM bundle of it needs `require`. */
const REQUIRE_BANNER = "--banner:js=const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);"

it('traces in ESM, CommonJS and esbuild bundles of an application that pnpm installed', async () => {
  await using directory = await temporaryDirectory()
  const app = join(directory.path, 'app')
  const env = environmentWithNode(process.execPath)
  const tool = (name: string, ...args: string[]) => runOk(join(directory.path, 'node_modules/.bin', name), args, { cwd: app, env })
  await mkdir(app)
  await runOk('npm', ['pack', '--pack-destination', directory.path], { cwd: root })
  const tarball = join(directory.path, (await readdir(directory.path)).find((name) => name.endsWith('.tgz')) ?? 'no tarball')
  for (const path of [directory.path, app]) await writeFile(join(path, 'package.json'), '{ "private": true }')
  await runOk('npm', ['install', 'pnpm@10', 'esbuild@0.28', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd: directory.path, env })
  const flags = ['--ignore-scripts', '--config.hoist=false', `--store-dir=${join(directory.path, 'store')}`]
  await tool('pnpm', 'add', tarball, '@opentelemetry/sdk-trace-node@2', '@opentelemetry/api@1', ...flags)
  const imports = "import { connect } from 'tidemark'\nimport * as sdk from '@opentelemetry/sdk-trace-node'"
  const requires = "const { connect } = require('tidemark')\nconst sdk = require('@opentelemetry/sdk-trace-node')"
  await writeFile(join(app, 'app.mjs'), imports + PROGRAM)
  await writeFile(join(app, 'app.cjs'), requires + PROGRAM)
  await tool('esbuild', 'app.mjs', '--bundle', '--platform=node', '--format=cjs', '--outfile=../bundle.cjs')
  await tool('esbuild', 'app.mjs', '--bundle', '--platform=node', '--format=esm', '--outfile=../bundle.mjs', REQUIRE_BANNER)

  await using node = await startTidemark()
  for (const [at, file] of ['app.mjs', 'app.cjs', '../bundle.cjs', '../bundle.mjs'].entries()) {
    const done = await run(process.execPath, [file], { cwd: app, env: { ...env, ADDRESS: node.address, TOPIC: `t${at}` } })
    expect(done, file).toEqual({ code: 0, stdout: `send t${at} process t${at} true\n`, stderr: '' })
  }
})
