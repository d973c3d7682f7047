/** Simulates a grpc-js version whose internals are inaccessible. Everything must still work through the public API, slightly slower. */
import { once } from 'node:events'
import net from 'node:net'
import { expect, it, vi } from 'vitest'
import { connect } from '../../../client/index.ts'
import * as inside from '../../../protocol/grpc/grpc-inside.ts'
import { startTidemark } from '../../../testing/index.ts'
import { ProxiedNode } from '../proxied-node.ts'

vi.mock('../../../protocol/grpc/grpc-inside.ts', () => ({
  observeConnections: vi.fn<() => boolean>(() => false),
  receivingCallInternals: vi.fn<() => undefined>(),
  http2OptionsOf: vi.fn<() => undefined>(),
  http2ServersOf: vi.fn<() => []>(() => []),
}))

it('a node and a client work without access to grpc-js internals', async () => {
  await using node = await ProxiedNode.start()
  node.proxy.isDirectRefused = true
  await using tm = await connect(node.proxy.address)
  await tm.admin.createTopic('t', { partitions: 3 })
  const values = Array.from({ length: 300 }, (_, n) => String(n).repeat(n % 3 === 0 ? 40_000 : 5))
  const producer = tm.producer()
  for (let at = 0; at < values.length; at += 100)
    await producer.send(
      't',
      values.slice(at, at + 100).map((value) => ({ value })),
    )
  const read: string[] = []
  for await (const { value } of tm.consumer('t', { group: 'g', start: 'earliest' })) if (read.push(String(value)) === values.length) break
  expect(read.sort()).toEqual([...values].sort())
  for (const look of Object.values(inside)) expect(look).toHaveBeenCalled()
}, 60_000)

it('a client drops the connection to a hung node without access to grpc-js internals', async () => {
  await using node = await startTidemark()
  const far = new Set<net.Socket>()
  const gate = net.createServer((near) => {
    const socket = net.connect(node.port, node.host)
    far.add(socket)
    for (const one of [near, socket]) one.on('error', () => {})
    near.pipe(socket).pipe(near)
    socket.on('close', () => near.destroy())
    near.on('close', () => socket.destroy())
  })
  await once(gate.listen(0, '127.0.0.1'), 'listening')
  const tm = await connect(`127.0.0.1:${(gate.address() as net.AddressInfo).port}`)
  const [first] = far
  first?.pause()
  const closed = once(first as net.Socket, 'close')
  const asked = tm.admin.describeCluster()
  await closed
  expect((await asked).nodes).toHaveLength(1)
  await tm.close()
  gate.close()
}, 60_000)
