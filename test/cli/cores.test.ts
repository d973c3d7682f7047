/** `serve --cores` as real processes. */
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, it, onTestFinished } from 'vitest'
import { growthPercent } from '../../cli/node/external-memory.ts'
import { availableCores } from '../../cli/node/machine.ts'
import { connect, type Tidemark } from '../../client/index.ts'
import { MachineProcess } from '../support/machine-process.ts'
import { reservePorts } from '../support/ports.ts'
import { runCli } from './support.ts'

const root = mkdtempSync(join(tmpdir(), 'tidemark-cores-'))
afterAll(() => rmSync(root, { recursive: true, force: true }))

function launch(port: number, name: string, ...flags: string[]): MachineProcess {
  const machine = new MachineProcess(port, join(root, name), flags)
  onTestFinished(() => machine.stop('SIGKILL'))
  machine.launch()
  return machine
}

async function untilStarted(machine: MachineProcess, count: number): Promise<MachineProcess> {
  await expect.poll(() => machine.stderr).toMatch(new RegExp(`("node\\.started".*){${count}}`, 's'))
  return machine
}

async function fill(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic('orders', { partitions: 4 })
  await using producer = tm.producer()
  for (const partition of [0, 1, 2, 3]) await producer.send('orders', { partition, value: `${partition}` })
}

async function contents(tm: Tidemark): Promise<string> {
  const values = await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ value }) => String(value))
  return values.sort().join('')
}

it('spreads an existing node over more cores, restarts failed nodes, and returns to one node only after a drain', async () => {
  const port = await reservePorts(2)
  const page = async (path: string): Promise<unknown> => (await fetch(`http://127.0.0.1:${port}${path}`)).json()
  let machine = await untilStarted(launch(port, 'grown'), 1)
  await using tm = await connect(machine.address)
  await fill(tm)
  await machine.stop()

  machine = await untilStarted(launch(port, 'grown', '--cores', '4'), 2)
  const replicas = async () => (await tm.admin.describeTopic('orders')).partitions.flatMap((one) => one.replicas).sort((a, b) => a - b)
  await expect.poll(replicas).toEqual([1, 1, 1001, 1001])
  await expect(tm.admin.createTopic('two', { replicas: 2 })).rejects.toThrow('need as many machines')
  expect(await page('/metrics/targets')).toEqual([{ targets: [machine.address, `127.0.0.1:${port + 1}`], labels: { machine: '1' } }])
  for (const pid of machine.nodePids) machine.signalNode(pid, 'SIGKILL')
  await untilStarted(machine, 4)
  expect(await contents(tm)).toBe('0123')
  await machine.stop()
  expect(await machine.ended()).toBe(0)
  expect(machine.stderr).toMatch(/"nodeId":1001,"msg":"node.stopped".*"nodeId":1,"msg":"node.stopped"/s)
  expect((await runCli(['log', 'verify', join(root, 'grown')])).stderr).toContain('4 partitions, 4 batches: 0 corruptions')
  const quorum = await runCli(['quorum', 'inspect', '--data-dir', join(root, 'grown'), '-o', 'json'])
  expect(JSON.parse(quorum.stdout)).toMatchObject({ partitions: 4 })

  const refused = launch(port, 'grown')
  expect(await refused.ended()).toBe(4)
  const [, command = ''] = /start it with --cores 4\..*?`tidemark (cluster drain 1001 .*?)`/.exec(refused.stderr) ?? []
  machine = await untilStarted(launch(port, 'grown', '--cores', '4'), 2)
  expect(await runCli([...command.split(' '), '--yes', '--bootstrap', machine.address])).toMatchObject({ code: 0 })
  // Only the supervisor is killed. The nodes inherit its standard error, so `ended` waits for them too.
  process.kill(machine.pid, 'SIGKILL')
  await machine.ended()
  expect(existsSync(join(root, 'grown/nodes/1001/clean-shutdown'))).toBe(true)
  await untilStarted(launch(port, 'grown'), 1)
  expect((await tm.admin.describeCluster()).nodes).toHaveLength(1)
  expect(await contents(tm)).toBe('0123')
})

it('creates the cluster secret of a secured node, and reports a node that is down on the first port', async () => {
  const path = (name: string): string => join(root, 'certs', name)
  await runCli(['cert', 'create', '--out', path(''), '--host', '127.0.0.1'])
  const tlsFlags = (name: string) => ['--tls-ca', path('ca.pem'), '--tls-cert', path(`${name}.pem`), '--tls-key', path(`${name}.key`)]
  const settings = ['--set', 'auth.mode=required', '--set', 'tls.client_auth=want']
  const machine = await untilStarted(launch(await reservePorts(3), 'secured', '--cores', '5', ...tlsFlags('node'), ...settings), 3)
  expect(statSync(join(root, 'secured/cluster.secret')).mode & 0o777).toBe(0o600)
  const tls = { ca: readFileSync(path('ca.pem')), cert: readFileSync(path('admin.pem')), key: readFileSync(path('admin.key')) }
  await using tm = await connect(machine.address, { tls })
  await fill(tm)
  expect(await contents(tm)).toBe('0123')
  // The paused supervisor cannot restart the node.
  process.kill(machine.pid, 'SIGSTOP')
  machine.signalNode(machine.nodePids[2] as number, 'SIGKILL')
  const health = async () => (await runCli(['cluster', 'health', '--bootstrap', machine.address, ...tlsFlags('admin')])).stdout
  await expect.poll(health).toContain('node 1: node 2001 of this machine is down [MACHINE_DEGRADED]')
})

it('has every acknowledged write in the restore point of its shutdown', async () => {
  const archive = ['--set', `archive.url=file://${root}/archive`]
  const machine = await untilStarted(launch(await reservePorts(3), 'archived', '--cores', '5', ...archive), 3)
  await using tm = await connect(machine.address)
  await fill(tm)
  await tm.admin.archive.createPoint()
  const acknowledged: string[] = []
  const writers = (await tm.admin.describeTopic('orders')).partitions.map(async ({ partition, leader }) => {
    const url = `http://127.0.0.1:${machine.port + Math.floor(Number(leader) / 1000)}/topics/orders/records`
    for (let count = 0; ; count++) {
      const value = `<${partition}-${count}>`
      const body = JSON.stringify({ partition, value })
      const response = await fetch(url, { method: 'POST', headers: { 'content-type': 'application/json' }, body }).catch(() => undefined)
      if (!response?.ok) return
      acknowledged.push(value)
    }
  })
  await expect.poll(() => acknowledged.filter((value) => value.endsWith('-5>'))).toHaveLength(4)
  await Promise.all([machine.stop(), ...writers])
  expect(await machine.ended()).toBe(0)
  expect(machine.stderr).not.toContain('"level":"error"')

  await using restored = await connect((await untilStarted(launch(await reservePorts(1), 'restored', ...archive), 1)).address)
  await restored.admin.archive.restoreCluster()
  const values = await contents(restored)
  expect(acknowledged.filter((value) => !values.includes(value))).toEqual([])
})

it('names a node that is killed during the shutdown', async () => {
  const machine = await untilStarted(launch(await reservePorts(3), 'killed', '--cores', '5'), 3)
  const pid = machine.nodePids[1] as number
  machine.signalNode(pid, 'SIGSTOP')
  const stopped = machine.stop()
  await expect.poll(() => machine.stderr).toContain('"nodeId":2001,"msg":"node.stopped"')
  machine.signalNode(pid, 'SIGKILL')
  await stopped
  expect(await machine.ended()).toBe(1)
  expect(machine.stderr).toContain('"nodeId":1001,"reason":"SIGKILL","msg":"machine.node-exited"')
})

it('kills and names a node that does not stop', async () => {
  const machine = await untilStarted(launch(await reservePorts(2), 'frozen', '--cores', '4', '--set', 'shutdown_timeout=1s'), 2)
  machine.signalNode(machine.nodePids[1] as number, 'SIGSTOP')
  await machine.stop()
  expect(await machine.ended()).toBe(1)
  expect(machine.stderr).toContain('"nodeId":1001,"reason":"killed after shutdown_timeout","msg":"machine.node-exited"')
})

it.each(['nodes', 'nodes/1001'])('reports the loss of the folder %s instead of serving empty partitions', async (folder) => {
  const [port, name] = [await reservePorts(2), `lost-${folder.length}`]
  let machine = await untilStarted(launch(port, name, '--cores', '4'), 2)
  await using tm = await connect(machine.address)
  await fill(tm)
  await machine.stop()
  rmSync(join(root, name, folder), { recursive: true })
  machine = await untilStarted(launch(port, name, '--cores', '4'), 1)
  await expect.poll(() => machine.stderr).toContain('no other node has a complete replica of topic orders; start it with the old directory')
  const health = await runCli(['cluster', 'health', '--bootstrap', machine.address])
  expect(health).toMatchObject({ code: 10, stdout: expect.stringContaining('node 1001 of this machine is down') })
})

it('starts nothing if one of the ports is in use', async () => {
  const port = await reservePorts(2)
  await using other = createServer().listen(port + 1, '127.0.0.1')
  await once(other, 'listening')
  const machine = launch(port, 'busy', '--cores', '4')
  expect(await machine.ended()).toBe(1)
  expect(machine.stderr).toContain(`127.0.0.1:${port + 1} is already in use; --cores needs 2 consecutive ports`)
  expect(readdirSync(root)).not.toContain('busy')
})

it('limits `all` to the CPU quota of the container', async () => {
  const file = join(root, 'cpu.max')
  const unlimited = await availableCores(file)
  writeFileSync(file, 'max 100000\n')
  expect(await availableCores(file)).toBe(unlimited)
  writeFileSync(file, '50000 100000\n')
  expect(await availableCores(file)).toBe(0.5)
})

it('allows more heap growth for divided memory budgets, unless a node has less than 1 GiB', () => {
  expect([1, 2, 4, 8, 9].map((nodeCount) => growthPercent(nodeCount, 8 * 2 ** 30))).toEqual([100, 200, 300, 300, 100])
})
