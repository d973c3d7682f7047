/** TLS on a node's listener: which clients are accepted, and which errors the others receive. */
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import net from 'node:net'
import tls from 'node:tls'
import kafkajs from 'kafkajs'
import { describe, expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { createAuthority } from '../../../cli/security/certificate-maker.ts'
import { chanceOf } from '../../support/random.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { authority, certificate, giveCertificate, page, secureClient, writeFile } from '../tls-support.ts'
import { METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { NEVER, NEVER_MS } from '../../support/timeouts.ts'

async function oneNode(...given: Parameters<typeof giveCertificate> extends [TestNode, ...infer Rest] ? Rest : never): Promise<TestNode> {
  const [node] = (await clusterOf(1)) as [TestNode]
  await giveCertificate(node, ...given)
  node.limits = { handshakeTimeoutMs: NEVER_MS }
  await node.start()
  return node
}

describe('a node that requires TLS', () => {
  it('serves gRPC, direct streams, HTTP and the Kafka protocol over TLS on one port', async () => {
    const node = await oneNode()
    const tm = await secureClient(node)
    await tm.admin.createTopic('t', { partitions: 1 })
    const large = 'x'.repeat(300_000)
    await tm.producer().send('t', { value: large })
    const kafka = new kafkajs.Kafka({ brokers: [node.address], ssl: { ca: [authority.cert] }, logLevel: kafkajs.logLevel.NOTHING })
    const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
    await producer.connect()
    await producer.send({ topic: 't', messages: [{ value: 'from kafkajs' }] })
    await producer.disconnect()
    const read = await Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
    expect(read.map(({ value }) => String(value))).toEqual([large, 'from kafkajs'])
    expect((await page(node, '/metrics')).text).toMatch(/^tidemark_node_certificate_days_left (29\.99|30\.00)$/m)
  })

  it('returns TLS_REQUIRED to plaintext gRPC and HTTP clients, and disconnects plaintext Kafka clients', async () => {
    const node = await oneNode()
    await expect(connect(node.address)).rejects.toMatchObject({ code: 'TLS_REQUIRED' })
    const response = await fetch(`http://${node.address}/healthz`)
    expect([response.status, await response.text()]).toEqual([400, expect.stringContaining('TLS_REQUIRED')])
    const kafka = await RawClient.connect(node.port)
    await expect(kafka.ask(METADATA, 12, { topics: [] })).rejects.toThrow('the connection was ended')
  })

  it('closes a connection whose handshake times out', async () => {
    const [node] = (await clusterOf(1)) as [TestNode]
    await giveCertificate(node)
    node.limits = { handshakeTimeoutMs: 1500 }
    await node.start()
    const socket = net.connect(node.port, '127.0.0.1')
    socket.write(Buffer.from('16030100', 'hex'))
    // The poll ends before Node's default handshake timeout of two minutes.
    await expect.poll(() => socket.resume().closed).toBe(true)
    await secureClient(node)
  })
})

describe('garbage after a TLS record header', () => {
  it('S04: closes its connection and affects no other client', async () => {
    const node = await oneNode()
    const chance = chanceOf(4)
    const starts = Array.from({ length: 100 }, () => Buffer.from(Array.from({ length: 1 + chance() * 600 }, () => chance() * 256)))
    await Promise.all(
      starts.map(async (bytes) => {
        const socket = net.connect(node.port, '127.0.0.1').on('error', () => {})
        socket.end(Buffer.concat([Buffer.from('1603010200', 'hex'), bytes]))
        await new Promise((resolve) => socket.resume().on('close', resolve))
      }),
    )
    expect((await page(node, '/metrics')).text).toMatch(/^tidemark_node_tls_connections 1$/m)
  })
})

describe('a node where TLS is optional', () => {
  it('serves both kinds of clients', async () => {
    const node = await oneNode({ isRequired: false })
    const plain = await secureClient(node, false)
    await plain.admin.createTopic('t')
    expect(await (await secureClient(node)).admin.listTopics()).toMatchObject([{ name: 't' }])
  })
})

describe('client certificates', () => {
  const stranger = createAuthority({ commonName: 'stranger', days: 1, nowMs: Date.now() })
  const own = certificate({ commonName: 'app', hosts: [] })
  const foreign = certificate({ commonName: 'app', hosts: [] }, stranger)

  it.each([
    ['need', own, undefined],
    ['need', undefined, 'UNAUTHENTICATED'],
    ['need', foreign, 'UNAUTHENTICATED'],
    ['want', own, undefined],
    ['want', undefined, undefined],
    ['want', foreign, 'UNAUTHENTICATED'],
  ] as const)('are accepted or rejected according to tls.client_auth: %s', async (clientAuth, shown, code) => {
    const node = await oneNode({ clientAuth })
    const connecting = secureClient(node, { ca: authority.cert, ...shown })
    if (code === undefined) await connecting
    else await expect(connecting).rejects.toMatchObject({ code })
  })
})

describe('a client', () => {
  it.each([
    [
      'an unknown CA',
      certificate({}, createAuthority({ commonName: 'stranger', days: 1, nowMs: Date.now() })),
      /signed by an unknown CA: pass the CA certificate/,
    ],
    ['a host name mismatch', certificate({ hosts: ['elsewhere'] }), /for another name$/],
    ['an expired certificate', certificate({ nowMs: Date.now() - 3 * 86_400_000, days: 1 }), /has expired$/],
  ])('fails immediately with the reason: %s', async (_what, shown, message) => {
    const server = tls.createServer({ ...shown, ALPNProtocols: ['h2'] }).on('tlsClientError', () => {})
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const { port } = server.address() as net.AddressInfo
    const error = expect.objectContaining({ code: 'UNAVAILABLE', message: expect.stringMatching(message) })
    await expect(connect(port, { tls: { ca: authority.cert }, connectTimeout: NEVER })).rejects.toEqual(error)
    server.close()
  })

  it('fails immediately if the port does not use TLS', async () => {
    const [node] = (await clusterOf(1)) as [TestNode]
    await node.start()
    const connecting = connect(node.address, { tls: true, connectTimeout: NEVER })
    await expect(connecting).rejects.toMatchObject({ message: expect.stringMatching(/the port does not use TLS$/) })
  })

  it.each([
    [{ ca: './ca.pem' }, /tls\.ca is not in PEM format/],
    [{ cert: own().cert }, /must be set together/],
    [{ cert: own().cert, key: own().key }, /does not match the certificate/],
    [{ ca: own().key }, /contains no certificate/],
  ])('rejects invalid TLS options', async (options, message) => {
    await expect(connect(1, { tls: options })).rejects.toMatchObject({ code: 'USAGE', message: expect.stringMatching(message) })
  })
})

function own() {
  return certificate()
}

describe('certificate files', () => {
  it.each([
    ['/certs/node.pem', undefined, 'tls.cert: /certs/node.pem cannot be read: there is no such file'],
    ['/certs/node.pem', 'nothing', 'tls.cert: /certs/node.pem contains no certificate in PEM format'],
    ['/certs/node.pem', certificate({ nowMs: 0, days: 1 }).cert, 'tls.key: /certs/node.key does not match the certificate'],
    ['/certs/node.key', certificate().key, 'tls.key: /certs/node.key does not match the certificate in /certs/node.pem'],
    ['/certs/ca.pem', '', 'tls.ca: /certs/ca.pem contains no certificate in PEM format'],
  ])('fail startup if they are invalid: %s', async (path, content, message) => {
    const [node] = (await clusterOf(1)) as [TestNode]
    await giveCertificate(node)
    if (content === undefined) await node.files.remove(path)
    else await writeFile(node.files, path, content)
    await expect(node.start()).rejects.toMatchObject({ code: 'INVALID_CONFIG', message: expect.stringContaining(message) })
  })

  it('fail startup if the certificate has expired', async () => {
    await expect(oneNode({}, certificate({ nowMs: 0, days: 1 }))).rejects.toMatchObject({
      message: 'tls.cert: /certs/node.pem expired on 1970-01-02T00:00:00.000Z',
    })
  })

  it('are reloaded when they change, and invalid files leave the current certificate in use', async () => {
    const node = await oneNode()
    const fresh = certificate({ days: 5 })
    await writeFile(node.files, '/certs/node.pem', fresh.cert)
    const health = await until(
      () => page(node, '/healthz'),
      ({ text }) => text.includes('does not match the certificate'),
    )
    expect(JSON.parse(health.text)).toMatchObject({ status: 'healthy', warnings: [{ code: 'CERTIFICATE' }] })
    await writeFile(node.files, '/certs/node.key', fresh.key)
    const { serialNumber } = new X509Certificate(fresh.cert)
    const renewed = await until(
      () => page(node, '/healthz'),
      (shown) => shown.serialNumber === serialNumber,
    )
    expect(renewed.text).toContain('expires in 4 days')
  })
})

async function until<T>(poll: () => Promise<T>, isDone: (found: T) => boolean): Promise<T> {
  for (;;) {
    const found = await poll()
    if (isDone(found)) return found
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
}
