/** Tests of the chaos test's proxy network, with one client and an echo server in place of a node. */
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import net from 'node:net'
import { promisify } from 'node:util'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { GATE } from './gate.ts'
import { ProxyNetwork } from './proxy-network.ts'

let echo: net.Server
let network: ProxyNetwork
let gate: string

beforeEach(async () => {
  echo = net.createServer((socket) => socket.on('error', () => {}).pipe(socket))
  echo.listen(0, '127.0.0.1')
  await once(echo, 'listening')
  const { port } = echo.address() as net.AddressInfo
  network = new ProxyNetwork()
  network.listens('node-1', port)
  gate = await gateOf('client')
})

afterEach(async () => {
  await network.close()
  echo.close()
})

async function gateOf(name: string): Promise<string> {
  const { environment } = await network.place(name)
  return environment[GATE] ?? ''
}

async function dial(): Promise<net.Socket> {
  const { port } = echo.address() as net.AddressInfo
  const socket = net.connect(Number(gate), '127.0.0.1').on('error', () => {})
  socket.write(`${port}\n`)
  await once(socket, 'connect')
  return socket
}

/** Resolves when the socket closes. Unlike `once`, it does not reject if the socket emits an error first. */
function closed(socket: net.Socket): Promise<void> {
  return new Promise((resolve) => socket.on('close', () => resolve()))
}

async function echoed(socket: net.Socket, text: string): Promise<string> {
  socket.write(text)
  const [chunk] = (await once(socket, 'data')) as [Buffer]
  return String(chunk)
}

it('forwards traffic without faults, and counts connections by source and destination', async () => {
  const socket = await dial()
  expect(await echoed(socket, 'hello')).toBe('hello')
  expect([...network.connections]).toEqual([['client > node-1', 1]])
  socket.destroy()
})

it('holds data on a cut link, in each direction separately, and delivers it after healing', async () => {
  for (const [from, to] of [
    ['client', 'node-1'],
    ['node-1', 'client'],
  ] as const) {
    const socket = await dial()
    await echoed(socket, 'there')
    network.cut([from], [to])
    let answer = ''
    socket.on('data', (chunk: Buffer) => (answer += String(chunk)))
    socket.write('late')
    // Yield to the event loop, so that the data would arrive if the link were not cut.
    await new Promise((resolve) => setImmediate(resolve))
    expect(await gateOf('other')).not.toBe(gate)
    expect(answer).toBe('')
    network.heal()
    await once(socket, 'data')
    expect(answer).toBe('late')
    socket.destroy()
  }
})

it('delays a new connection over a cut link until it is healed', async () => {
  network.cut(['node-1'], ['client'])
  const answer = echoed(await dial(), 'now')
  await gateOf('other')
  expect([...network.connections]).toEqual([])
  network.heal()
  expect(await answer).toBe('now')
})

it('resets connections, and cuts one after a given number of bytes', async () => {
  const first = await dial()
  await echoed(first, 'there')
  const reset = closed(first)
  expect(network.each('reset', () => true)).toBe(1)
  await reset
  const second = await dial()
  await echoed(second, 'there')
  expect(network.each({ cutAfterBytes: 4 }, () => true)).toBe(1)
  const cut = closed(second)
  second.write('more than four bytes')
  await cut
})

it('leaves a connection half open without notifying the client', async () => {
  const socket = await dial()
  await echoed(socket, 'there')
  let isClosed = false
  socket.on('close', () => (isClosed = true))
  network.each('half-open', () => true)
  socket.write('to nobody')
  const another = await dial()
  expect(await echoed(another, 'still there')).toBe('still there')
  expect(isClosed).toBe(false)
  socket.destroy()
  another.destroy()
})

it('carries every loopback connection of a process that preloads the gate', async () => {
  const { port } = echo.address() as net.AddressInfo
  const { environment } = await network.place('process')
  const program = `import net from 'node:net'
const node = { host: '127.0.0.1', port: ${port} }
const dial = (text) =>
  new Promise((done) => {
    const socket = net.connect(node).on('close', done)
    socket.on('data', (chunk) => process.stdout.write(chunk, () => socket.destroy())).write(text)
  })
await dial('once, ')
await dial('and again')`
  const run = promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], { env: { ...process.env, ...environment } })
  expect((await run).stdout).toBe('once, and again')
  expect([...network.connections]).toEqual([['process > node-1', 2]])
})
