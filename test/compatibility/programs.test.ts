/** What people wrote against a released version works: programs of the library, scripts of the command, callers of the contract, names in settings and dashboards. */
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { chmod, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { delimiter, join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { startTidemark, type TestTidemark } from '../../testing/index.ts'
import { PROGRAM } from '../support/program.ts'
import { type Surface, surfaceOf } from './surface.ts'

const root = join(import.meta.dirname, '../..')
/** The releases whose programs must still work. The folders of earlier ones have only their data. */
const versions = (await readdir(import.meta.dirname)).filter((name) => existsSync(join(import.meta.dirname, name, 'program.ts')))

/** A program with all that it says, for the message when it fails. */
function run(
  file: string,
  args: readonly string[],
  environment: NodeJS.ProcessEnv = {},
): Promise<{ readonly code: number | null; readonly said: string }> {
  const child = spawn(file, args, { cwd: root, env: { ...process.env, ...environment }, stdio: ['ignore', 'pipe', 'pipe'] })
  let said = ''
  for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', (text: string) => (said += text))
  return new Promise((resolve, reject) => child.on('error', reject).on('close', (code) => resolve({ code, said })))
}

/** Long enough for the slowest machine: it only ends what hangs. */
const HANGS_MS = 600_000

describe.each(versions)('what was written against %s', (version) => {
  const released = join(import.meta.dirname, version)
  let node: TestTidemark
  let directory: string
  beforeAll(async () => {
    node = await startTidemark()
    directory = await mkdtemp(join(tmpdir(), 'tidemark-commands-'))
  })
  afterAll(async () => {
    await node.close()
    await rm(directory, { recursive: true, force: true })
  })

  it('runs with the library', { timeout: HANGS_MS }, async () => {
    const { program } = (await import(join(released, 'program.ts'))) as { program(address: string): Promise<void> }
    await program(node.address)
  })

  it('runs with the command', { timeout: HANGS_MS }, async () => {
    await using fresh = await startTidemark()
    const command = join(directory, 'tidemark')
    await writeFile(command, `#!/bin/sh\nexec '${process.execPath}' '${PROGRAM}' "$@"\n`)
    await chmod(command, 0o755)
    const PATH = [directory, process.env['PATH']].join(delimiter)
    const { code, said } = await run('bash', ['-x', join(released, 'commands.sh')], {
      PATH,
      WORK: directory,
      // Node would parse the machine's extra CA certificates at every start.
      NODE_EXTRA_CA_CERTS: undefined,
      TIDEMARK_BOOTSTRAP: fresh.address,
    })
    expect({ code, said: code === 0 ? '' : said }).toEqual({ code: 0, said: '' })
  })

  it('finds every message, field and call of the contract, between nodes of two versions too', async () => {
    const config = JSON.stringify({ version: 'v2', modules: [{ path: 'protocol/proto' }], breaking: { use: ['PACKAGE', 'WIRE_JSON'] } })
    const against = join(released, 'contract.binpb')
    const { code, said } = await run(join(root, 'node_modules/.bin/buf'), [
      'breaking',
      'protocol/proto',
      '--against',
      against,
      '--config',
      config,
    ])
    expect({ code, said }).toEqual({ code: 0, said: '' })
  })

  it('finds every export, option, setting, error code, HTTP route and metric', async () => {
    const then: Surface = JSON.parse(await readFile(join(released, 'surface.json'), 'utf8'))
    const now = await surfaceOf(root)
    const gone = (before: readonly string[], after: readonly string[] = []): string[] => before.filter((name) => !after.includes(name))
    for (const [entry, names] of Object.entries(then.exports)) expect(gone(names, now.exports[entry]), entry).toEqual([])
    for (const [command, options] of Object.entries(then.commands)) {
      expect(Object.keys(now.commands)).toContain(command)
      expect(gone(options, now.commands[command]), command).toEqual([])
    }
    expect(gone(then.nodeSettings, now.nodeSettings)).toEqual([])
    expect(gone(then.topicSettings, now.topicSettings)).toEqual([])
    for (const [route, parameters] of Object.entries(then.routes)) {
      expect(Object.keys(now.routes)).toContain(route)
      expect(gone(parameters, now.routes[route]), route).toEqual([])
    }
    expect(gone(then.metrics, now.metrics)).toEqual([])
    expect(now.errors).toMatchObject(then.errors)
  })

  it.each(['/livez', '/readyz', '/healthz', '/metrics'])('finds %s', async (path) => {
    const response = await fetch(`http://${node.address}${path}`)
    expect(response.status).toBe(200)
    if (path === '/healthz') expect(await response.json()).toMatchObject({ status: 'healthy', ready: true, reasons: [] })
  })
})
