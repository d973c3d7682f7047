/** Runs the command line of the systemd unit with the example configuration: three machines with `cores: 4`, as local processes. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { connect } from '../../client/index.ts'
import { childrenOf } from '../support/machine-process.ts'
import { reservePorts } from '../support/ports.ts'
import { readShipped, Service, statusOf, UNIT, Workspace } from './deploy-files.ts'

const NODE_IDS = [1, 2, 3]
/** A further node on the first machine with its own unit. Only its rack ties it to that machine. */
const MANUAL_ID = 4

const workspace = new Workspace()
const services = new Map<number, Service>()
let ports: number[]

function setting(name: string): string {
  return new RegExp(`^${name}=(.*)$`, 'm').exec(readShipped(UNIT))?.[1] ?? ''
}

function addressOf(nodeId: number): string {
  return `127.0.0.1:${ports[nodeId - 1]}`
}

function machineOf(nodeId: number): string {
  return `db${nodeId === MANUAL_ID ? 1 : nodeId % 1000}`
}

function localPaths(text: string): string {
  return text.replaceAll('/etc/tidemark', workspace.directory).replaceAll('/var/lib/tidemark', workspace.path('data'))
}

function commandOf(nodeId: number): string[] {
  return setting('ExecStart').replaceAll('%i', String(nodeId)).split(' ').map(localPaths)
}

function pem(name: string): Buffer {
  return readFileSync(workspace.path('certs', name))
}

async function start(...nodeIds: number[]): Promise<void> {
  for (const nodeId of nodeIds) services.set(nodeId, new Service().launch(commandOf(nodeId), workspace.environment))
  for (const nodeId of nodeIds) {
    const status = async () => [await statusOf(ports[nodeId - 1] as number, '/readyz', { ca: pem('ca.pem') }), services.get(nodeId)?.stderr]
    await expect.poll(status, { interval: 200 }).toEqual([200, expect.any(String)])
  }
}

async function health(): Promise<unknown> {
  const tls = '--tls-ca certs/ca.pem --tls-cert certs/admin.pem --tls-key certs/admin.key'
  return JSON.parse(await workspace.shell(`tidemark cluster health --wait 60s -o json --bootstrap ${addressOf(2)} ${tls}`))
}

beforeAll(async () => {
  ports = await Promise.all([...NODE_IDS, MANUAL_ID].map(() => reservePorts(2)))
  const [create] = /^tidemark cert create [^#\n]+/m.exec(readShipped('docs/operations/authentication.md')) ?? []
  await workspace.shell(`${create} 127.0.0.1`)
  for (const nodeId of [...NODE_IDS, MANUAL_ID]) {
    const config = localPaths(readShipped('deploy/systemd/node.yaml'))
      .replace(/^listen: .*/m, `listen: ${addressOf(nodeId)}`)
      .replace(/^rack: .*/m, `rack: ${machineOf(nodeId)}`)
      .replace(/^cores: all/m, nodeId === MANUAL_ID ? '' : 'cores: 4')
      .replace(/^roles: .*/m, (line) => (nodeId === MANUAL_ID ? 'roles: broker' : line))
      .replaceAll(/db(\d):9092/g, (_address, voter) => addressOf(Number(voter)))
    writeFileSync(workspace.path(`${nodeId}.yaml`), config)
    mkdirSync(workspace.path('data', String(nodeId)), { recursive: true })
  }
})

afterAll(async () => {
  await Promise.all([...services.values()].map((service) => service.stop('SIGKILL')))
  rmSync(workspace.directory, { recursive: true, force: true })
})

it('does not restart a node that refuses an insecure configuration', async () => {
  writeFileSync(workspace.path('7.yaml'), 'listen: 0.0.0.0:0')
  expect(await workspace.run(commandOf(7))).toMatchObject({ code: Number(setting('RestartPreventExitStatus')) })
})

it('loses no record and keeps accepting writes when a machine with three nodes fails', async () => {
  await start(...NODE_IDS, MANUAL_ID)
  expect(await health()).toMatchObject({ status: 'healthy' })
  const addresses = NODE_IDS.map(addressOf)
  await expect(connect(addresses, { tls: { ca: pem('ca.pem') } })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  await using tm = await connect(addresses, { tls: { ca: pem('ca.pem'), cert: pem('admin.pem'), key: pem('admin.key') } })
  await tm.admin.createTopic('orders', { partitions: 6 })
  const producer = tm.producer()
  const send = (from: number) =>
    Promise.all(Array.from({ length: 60 }, (_, index) => producer.send('orders', { partition: index % 6, value: `${from + index}` })))
  await send(0)
  const sending = send(60)
  const failing = services.get(1) as Service
  failing.signal('SIGSTOP')
  for (const pid of childrenOf(failing.pid)) process.kill(pid, 'SIGKILL')
  await Promise.all([sending, failing.stop('SIGKILL'), services.get(MANUAL_ID)?.stop('SIGKILL')])
  await send(120)
  const values = await Array.fromAsync(tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ value }) => Number(String(value)))
  expect(values.sort((a, b) => a - b)).toEqual(Array.from({ length: 180 }, (_, index) => index))

  await tm.admin.createTopic('created-during-outage', { partitions: 2 })
  await producer.send('created-during-outage', { value: 'accepted' })
  for (const { name, partitions } of await tm.admin.listTopics())
    for (const { replicas } of partitions) expect(new Set(replicas.map(machineOf)).size, name).toBe(3)
  await start(1, MANUAL_ID)
  expect(await health()).toEqual({ status: 'healthy', reasons: [] })

  await expect(tm.admin.cluster.reassign('__audit', 0, [1, 2, 1001])).rejects.toThrow('run on the same machine')
  await tm.admin.cluster.reassign('__audit', 0, [1, 2, MANUAL_ID])
  expect(await health()).toEqual({
    status: 'healthy',
    reasons: [],
    warnings: [expect.stringMatching(/\(__audit-0\).*REPLICAS_SHARE_RACK/)],
  })
  await services.get(3)?.stop('SIGTERM')
  expect(await services.get(3)?.ended()).toBe(0)
})
