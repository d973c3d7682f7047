/** A node process mirrors through a proxy that corrupts the source's responses. */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import net from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../client/index.ts'
import { FrameReader } from '../../../protocol/grpc/frame-reader.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { contentOf, produce } from '../archive/archive-support.ts'
import { OPEN_NODE } from '../topologies.ts'

const HOST = '127.0.0.1'
const VALUE = 'the value of the record'

function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeInt32BE(value)
  return bytes
}

const framed = (payload: Buffer): Buffer => Buffer.concat([int32(payload.length), payload])

/** Each replaces one response that contains the record. */
const CORRUPTIONS: readonly ((payload: Buffer) => Buffer)[] = [
  (payload) => Buffer.concat([int32(2 ** 31 - 1), payload]),
  (payload) => Buffer.concat([int32(-1), payload]),
  (payload) => framed(payload.subarray(0, payload.indexOf(VALUE))),
  (payload) => framed(payload.fill(0xff, 4)),
  (payload) => framed(payload.fill(0, payload.indexOf(VALUE), payload.indexOf(VALUE) + 1)),
  // Three million topics in 64 MiB.
  (payload) => framed(Buffer.concat([payload.subarray(0, 15), Buffer.from('c18db701', 'hex'), Buffer.alloc(2 ** 26, 1)])),
]

/** Returns the proxy's address, which also replaces that of the source in its metadata. */
async function startProxy(sourcePort: number, rewrite: (payload: Buffer) => Buffer): Promise<string> {
  const advertised = Buffer.concat([Buffer.from(HOST), int32(sourcePort)])
  const server = net.createServer((client) => {
    const upstream = client.pipe(net.connect(sourcePort, HOST))
    const frames = new FrameReader({ headerBytes: 4, lengthIn: (bytes) => bytes.readInt32BE(), hasRoom: () => true })
    client.on('error', () => {}).on('close', () => upstream.destroy())
    upstream.on('error', () => {}).on('close', () => client.destroy())
    upstream.on('data', (chunk: Buffer) => {
      frames.push(chunk)
      for (let payload = frames.next(); payload !== undefined; payload = frames.next()) {
        if (payload.includes(advertised)) payload.writeInt32BE(port, payload.indexOf(advertised) + HOST.length)
        client.write(rewrite(payload))
      }
    })
  })
  await once(server.listen(0, HOST), 'listening')
  const { port } = server.address() as net.AddressInfo
  onTestFinished(() => void server.close())
  return `${HOST}:${port}`
}

it('survives malformed and oversized responses, and then copies the correct records', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-mirror-'))
  const [source, node] = await Promise.all([OPEN_NODE.deploy(), NodeProcess.start(directory)])
  onTestFinished(() => node.stop('SIGKILL').then(() => rmSync(directory, { recursive: true, force: true })))
  await source.createTopic('orders', { partitions: 1 })
  await produce(source.tm, 'orders', [VALUE])
  const remaining = [...CORRUPTIONS]
  const from = await startProxy(source.entry.port, (payload) => (payload.includes(VALUE) ? (remaining.shift() ?? framed) : framed)(payload))
  await using tm = await connect(node.address)
  await tm.admin.mirrors.create('standby', { from })
  await expect.poll(() => contentOf(tm, 'orders')).toEqual(await contentOf(source.tm, 'orders'))
  expect([remaining.length, node.isRunning]).toEqual([0, true])
})
