/** Follows docs/operations/kubernetes.md, with processes instead of pods. The tests share one cluster and run in order. */
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, rmSync, writeFileSync } from 'node:fs'
import { checkServerIdentity, connect as connectTls } from 'node:tls'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { connect, type Tidemark } from '../../client/index.ts'
import { documented, eventually, statusOf, Workspace } from './deploy-files.ts'
import { Pods } from './deploy-pods.ts'

const APP = { user: 'app', password: 'the password of app' }

const workspace = new Workspace()
let pods: Pods
let app: Tidemark
let admin: Tidemark

function read(name: string): Buffer {
  return readFileSync(workspace.path('certs', name))
}

function addresses(): string[] {
  return [1, 2, 3].map((ordinal) => `127.0.0.1:${pods.portOf(ordinal)}`)
}

function values(): Promise<string[]> {
  return Array.fromAsync(app.consumer('orders.eu', { start: 'earliest', end: 'now' }), ({ value }) => String(value))
}

beforeAll(async () => {
  pods = await Pods.prepare(workspace)
  pods.start(1, 2, 3)
  await pods.untilReady(1, 2, 3)
  writeFileSync(workspace.path('app.password'), APP.password)
  await pods.admin(documented('Create users and connect').replace(/^.*\n/, ''))
  const tls = { ca: read('ca.pem') }
  admin = await connect(addresses(), { tls, auth: { user: 'admin', password: String(read('admin.password')).trim() } })
  await admin.admin.createTopic('orders.eu', { partitions: 1 })
  app = await eventually(() => connect(addresses(), { tls, auth: APP }))
})

afterAll(async () => {
  await Promise.all([app?.close(), admin?.close()])
  await pods?.close()
  rmSync(workspace.directory, { recursive: true, force: true })
})

it('issues a certificate for the names of the pods and of the Service', () => {
  const certificate = new X509Certificate(read('node.pem')).toLegacyObject()
  const hosts = [1, 2, 3, 10].map((ordinal) => pods.declaredEnvironment(ordinal)['TIDEMARK_ADVERTISE']?.split(':')[0] ?? '')
  for (const host of [...hosts, 'tidemark.tidemark.svc']) expect(checkServerIdentity(host, certificate), host).toBeUndefined()
})

it('serves an authenticated user, and rejects anonymous and plaintext clients', async () => {
  await app.producer().send('orders.eu', { value: 'one' })
  expect(await values()).toEqual(['one'])
  const ca = read('ca.pem')
  const headers = { host: 'tidemark.tidemark.svc:9092' }
  expect(await statusOf(pods.portOf(1), '/topics/orders.eu/records', { ca, headers, auth: `${APP.user}:${APP.password}` })).toBe(200)
  expect(await statusOf(pods.portOf(1), '/topics/orders.eu/records', { ca, headers })).toBe(401)
  await expect(connect(addresses(), { tls: { ca } })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  await expect(connect(addresses())).rejects.toMatchObject({ code: 'TLS_REQUIRED' })
})

it('reloads the certificate when the kubelet swaps the Secret volume', async () => {
  const served = async (ordinal: number): Promise<string> => {
    const socket = connectTls({ host: '127.0.0.1', port: pods.portOf(ordinal), ca: read('ca.pem') })
    await once(socket, 'secureConnect')
    const { fingerprint256 } = socket.getPeerCertificate()
    socket.destroy()
    return fingerprint256
  }
  const before = await served(1)
  await workspace.shell(documented('Install on Kubernetes').split('\n')[0] ?? '')
  pods.mountSecrets(documented('Certificate renewal'))
  const renewed = new X509Certificate(read('node.pem')).fingerprint256
  expect(renewed).not.toBe(before)
  for (const ordinal of [1, 2, 3]) await expect.poll(() => served(ordinal), { interval: 500 }).toBe(renewed)
})

it('stops a pod gracefully, and keeps the other pods ready', async () => {
  expect(await pods.stop(3)).toBe(0)
  await app.producer().send('orders.eu', { value: 'two' })
  for (const probe of ['readinessProbe', 'livenessProbe'] as const) expect(await pods.httpProbe(1, probe)).toBe(200)
  pods.start(3)
  await pods.untilReady(3)
  expect((await admin.admin.describeTopic('orders.eu')).partitions[0]?.isr).toHaveLength(3)
  expect(await values()).toEqual(['one', 'two'])
})
