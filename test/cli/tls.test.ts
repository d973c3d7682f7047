/** TLS in the CLI: creating certificates, starting a node with them, connecting to it, and saving them in a context. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { freePort } from '../support/node-process.ts'
import { canRun } from '../support/commands.ts'
import { finished, NO_CONTEXTS, runCli, startCli, untilPrinted } from './support.ts'

const directory = mkdtempSync(join(tmpdir(), 'tidemark-tls-'))
const certs = join(directory, 'certs')
const file = (name: string): string => join(certs, name)
const create = (...more: string[]) =>
  runCli(['cert', 'create', '--out', certs, '--host', 'localhost', '127.0.0.1', ...more], { env: NO_CONTEXTS })
const filesOf = (name: string): string[] => [
  '--tls-ca',
  file('ca.pem'),
  '--tls-cert',
  file(`${name}.pem`),
  '--tls-key',
  file(`${name}.key`),
]

let node: ReturnType<typeof startCli>
let address = ''

beforeAll(async () => {
  expect(await create()).toMatchObject({ code: 0 })
  address = `localhost:${await freePort()}`
  const settings = ['--set', 'tls.client_auth=need', '--data-dir', join(directory, 'data')]
  node = startCli(['serve', '--listen', address, ...filesOf('node'), ...settings], { env: NO_CONTEXTS })
  await untilPrinted(node, /node\.started/)
}, 60_000)

afterAll(async () => {
  const end = finished(node)
  node.kill('SIGTERM')
  await end
  rmSync(directory, { recursive: true, force: true })
})

describe('tidemark cert create', () => {
  it('writes keys with mode 0600, and renews certificates with the same CA', async () => {
    const authority = readFileSync(file('ca.pem'), 'utf8')
    const before = readFileSync(file('admin.pem'), 'utf8')
    expect(await create('--days', '30')).toMatchObject({ code: 0 })
    expect(readdirSync(certs).sort()).toEqual(['admin.key', 'admin.pem', 'ca.key', 'ca.pem', 'cluster.secret', 'node.key', 'node.pem'])
    for (const name of ['admin', 'ca', 'node']) expect(statSync(file(`${name}.key`)).mode & 0o777).toBe(0o600)
    expect(readFileSync(file('ca.pem'), 'utf8')).toBe(authority)
    expect(readFileSync(file('admin.pem'), 'utf8')).not.toBe(before)
  })

  it('creates certificates that pass strict OpenSSL verification', ({ skip }) => {
    if (!canRun('openssl', 'version')) skip('there is no openssl here')
    for (const name of ['node', 'admin'])
      expect(canRun('openssl', 'verify', '-x509_strict', '-CAfile', file('ca.pem'), file(`${name}.pem`))).toBe(true)
  })

  it('rejects an invalid host', async () => {
    const { code, stderr } = await create('--host', 'db1:9092')
    expect([code, stderr]).toEqual([2, expect.stringContaining('expected a host name or an IP address without a port')])
  })
})

describe('a command', () => {
  const list = (args: readonly string[], env: Readonly<Record<string, string>> = {}) =>
    runCli(['topic', 'list', ...args], { env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: address, ...env } })

  it('connects to a node that requires a client certificate, with flags or environment variables', async () => {
    const variables = { TIDEMARK_TLS_CA: file('ca.pem'), TIDEMARK_TLS_CERT: file('admin.pem'), TIDEMARK_TLS_KEY: file('admin.key') }
    expect(await Promise.all([list(filesOf('admin')), list([], variables)])).toMatchObject([{ code: 0 }, { code: 0 }])
  })

  it.each([
    [[], 'TLS_REQUIRED'],
    [['--tls'], 'its certificate is signed by an unknown CA: pass the CA certificate'],
    [['--tls-ca', file('ca.pem')], 'requires a client certificate [UNAUTHENTICATED]'],
    [['--tls-ca', '/nowhere'], '--tls-ca: /nowhere cannot be read'],
    [['--tls-ca', file('ca.key')], 'tls.ca contains no certificate'],
  ])('reports the missing or invalid TLS setting: %j', async (args, message) => {
    expect((await list(args)).stderr).toContain(message)
  })

  it('finds the TLS files of a context from any directory', async () => {
    const env = { XDG_CONFIG_HOME: directory, APPDATA: directory }
    const relative = ['--tls-ca', 'ca.pem', '--tls-cert', 'admin.pem', '--tls-key', 'admin.key']
    expect(await runCli(['context', 'add', 'safe', address, ...relative], { env, cwd: certs })).toMatchObject({ code: 0 })
    expect(await runCli(['topic', 'list'], { env })).toMatchObject({ code: 0 })
    expect(statSync(join(directory, 'tidemark/contexts.json')).mode & 0o777).toBe(0o600)
  })
})

describe('tidemark quorum recover', () => {
  it('does not treat a controller that requires TLS as lost', async () => {
    const ports = [await freePort(), await freePort()]
    const env = { ...NO_CONTEXTS, TIDEMARK_VOTERS: ports.map((port, at) => `${at + 1}@127.0.0.1:${port}`).join() }
    const dataOf = (at: number): string => join(directory, `voter-${at + 1}`)
    const voters = ports.map((port, at) =>
      startCli(['serve', '--node-id', `${at + 1}`, '--listen', `${port}`, '--data-dir', dataOf(at), ...filesOf('node')], { env }),
    )
    const ends = voters.map(finished)
    await Promise.all(voters.map((voter) => untilPrinted(voter, /node\.started/)))
    voters[0]?.kill('SIGTERM')
    await ends[0]
    const recover = async (...tls: string[]) => (await runCli(['quorum', 'recover', '1', '--data-dir', dataOf(0), '--yes', ...tls])).stderr
    expect(await recover()).toContain('[TLS_REQUIRED]')
    expect(await recover('--tls')).toMatch(/certificate.*\[UNAVAILABLE\]/)
    expect(await recover('--tls-ca', file('ca.pem'))).toContain('controller 2 is reachable')
    voters[1]?.kill('SIGKILL')
    await ends[1]
  }, 60_000)
})
