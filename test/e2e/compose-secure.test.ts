/** Follows the instructions at the top of docker-compose.secure.yml, with processes instead of containers. */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, posix } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { connect, type ConnectOptions } from '../../client/index.ts'
import { ComposeCluster } from '../../scripts/compose-cluster.ts'
import { readComposeFile, SECURE_FILES } from '../../scripts/compose-file.ts'
import { root } from '../../scripts/tools.ts'

let directory: string
let cluster: ComposeCluster

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'tidemark-secure-'))
  const [, line = ''] = /^# +tidemark (cert create .+)$/m.exec(readFileSync(join(root, 'docker-compose.secure.yml'), 'utf8')) ?? []
  const made = spawnSync(process.execPath, [join(root, 'cli/tidemark.mjs'), ...line.split(' ')], { cwd: directory, encoding: 'utf8' })
  expect(made.status, made.stderr).toBe(0)
  cluster = await ComposeCluster.start(directory, { isolated: true, certsIn: directory })
})

afterAll(async () => {
  await cluster?.stop('SIGKILL')
  rmSync(directory, { recursive: true, force: true })
})

function pem(name: string): Buffer {
  return readFileSync(join(directory, 'certs', name))
}

it('mounts only the files that a node needs, and not the keys of the CA and the administrator', () => {
  const created = readdirSync(join(directory, 'certs')).map((name) => `certs/${name}`)
  expect(created).toEqual(expect.arrayContaining(['certs/ca.key', 'certs/admin.key']))
  for (const { name, mounts } of readComposeFile(...SECURE_FILES).services) {
    const sources = [...mounts.values()]
    const visible = created.filter((file) => sources.some((source) => !posix.relative(source, file).startsWith('..')))
    expect(visible.sort(), name).toEqual(['certs/ca.pem', 'certs/cluster.secret', 'certs/node.key', 'certs/node.pem'])
  }
})

it('keeps the certificates out of the image build and of version control', () => {
  for (const name of ['.dockerignore', '.gitignore']) expect(readFileSync(join(root, name), 'utf8'), name).toMatch(/^(\*\*\/)?certs\/?$/m)
})

it('the secured cluster serves the user admin and rejects unauthenticated clients', async () => {
  const asAdmin: ConnectOptions = { tls: { ca: pem('ca.pem'), cert: pem('admin.pem'), key: pem('admin.key') } }
  await using tm = await connect(cluster.addresses, asAdmin)
  await tm.admin.createTopic('orders', { partitions: 3, replicas: 3 })
  await tm.producer().send('orders', { value: 'one' })
  const values = await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ value }) => String(value))
  expect(values).toEqual(['one'])
  await expect(connect(cluster.addresses, { tls: { ca: pem('ca.pem') } })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})
