/** Modules and memory used at startup. Each unnecessary module slows down every start and makes every idle node larger. */
import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { connect } from '../../client/index.ts'
import { freePort } from '../support/node-process.ts'
import { StompClient } from '../support/stomp-client.ts'
import { finished, untilPrinted } from './support.ts'

const PROGRAM = fileURLToPath(new URL('../../cli/tidemark.mjs', import.meta.url))

/** Preloaded into the node process. Records the loaded modules. */
const WATCHER = `
import { registerHooks } from 'node:module'
const loaded = []
registerHooks({ load(url, context, next) { loaded.push(url); return next(url, context) } })
process.on('exit', () => console.error(JSON.stringify([...loaded, ...process.moduleLoadList])))
`

let directory: string
let child: ChildProcess

beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'tidemark-start-'))
  writeFileSync(join(directory, 'watcher.mjs'), WATCHER)
})
afterEach(() => child?.kill('SIGKILL'))
afterAll(() => rmSync(directory, { recursive: true, force: true }))

function start(port = 0): ChildProcess {
  child = spawn(process.execPath, ['--import', join(directory, 'watcher.mjs'), PROGRAM, 'dev', '--temporary', '--port', `${port}`])
  return child
}

/** Runs a node during `use`, and returns the modules that it has loaded. */
async function modulesLoaded(use?: (address: string) => Promise<void>): Promise<string[]> {
  const port = await freePort()
  const node = start(port)
  const ended = finished(node)
  await untilPrinted(node, /Metrics/)
  await use?.(`127.0.0.1:${port}`)
  node.kill('SIGTERM')
  const { code, stderr } = await ended
  expect(code).toBe(0)
  const loaded = JSON.parse(stderr.split('\n').find((line) => line.startsWith('[')) ?? '[]') as string[]
  expect(loaded.some((name) => name.endsWith('/broker/node/server.ts'))).toBe(true)
  return loaded
}

it('does not load other commands, the client, unused protocols, the unused logger, consumer groups or the archive', async () => {
  const loaded = await modulesLoaded()
  const needless =
    /\/cli\/(topics|records|cluster)\/|\/client\/|\/broker\/(groups|archive)\/|\/v1\/groups\.ts$|\/node_modules\/(@grpc|pino|prom-client|yaml|cli-table3)\/|\/transport\/(http|kafka)\/|deps\/undici|NativeModule http/
  expect(loaded.filter((name) => needless.test(name))).toEqual([])
})

it('does not load the code of mirrors in a cluster that has none', async () => {
  const loaded = await modulesLoaded(async (address) => {
    await using tm = await connect(address)
    await tm.admin.createTopic('orders', { partitions: 1 })
    await tm.transaction((tx) => tx.send('orders', { value: 'a' }))
    await tm.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset: 0 }] })
    await tm.admin.export()
    for (const path of ['metrics', 'healthz']) await (await fetch(`http://${address}/${path}`)).text()
  })
  expect(loaded.filter((name) => /\/broker\/mirrors\/|\/kafka\/source\/|\/metadata\/mirrors\.ts$/.test(name))).toEqual([])
})

it.each([
  ['http', false, false],
  ['tcp', true, false],
  ['ws', true, true],
])('loads STOMP and the ws package only on demand: %s', async (scheme, ...expected) => {
  const loaded = await modulesLoaded(async (address) => {
    if (scheme === 'http') await (await fetch(`http://${address}/topics`)).text()
    else await (await new StompClient(`${scheme}://${address}`).connect()).call('DISCONNECT')
  })
  expect(['/transport/stomp/', '/node_modules/ws/'].map((part) => loaded.some((name) => name.includes(part)))).toEqual(expected)
})
