/** Tests of the chaos network that uses network namespaces and packet-level faults. They need root. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface, type Interface } from 'node:readline'
import { afterEach, beforeEach, expect, it, type TestContext } from 'vitest'
import { NamespaceNetwork } from './namespaces.ts'
import type { Place } from './network.ts'

const PORT = 9000

/** An echo server. */
const ECHO = `
require('node:net').createServer((socket) => socket.on('error', () => {}).pipe(socket)).listen(${PORT}, process.argv[1], () => console.log('listening'))
`
/** A client that prints its connection events and forwards its standard input. */
const DIAL = `
const socket = require('node:net').connect(${PORT}, process.argv[1])
socket.setNoDelay(true)
socket.on('connect', () => console.log('connected')).on('data', (data) => console.log(String(data).trim()))
socket.on('error', () => {}).on('close', () => console.log('closed'))
process.stdin.on('data', (data) => socket.write(data))
`

let network: NamespaceNetwork | string
let processes: ChildProcess[]
let nodePlace: Place
let clientPlace: Place

beforeEach(async () => {
  network = NamespaceNetwork.open()
  processes = []
  if (typeof network === 'string') return
  ;[nodePlace, clientPlace] = [await network.place('node-1'), await network.place('client')]
  network.listens('node-1')
  const { lines } = start(nodePlace, ECHO)
  await once(lines, 'line')
})

afterEach(async () => {
  for (const one of processes) one.kill('SIGKILL')
  if (typeof network !== 'string') await network.close()
})

function need(context: TestContext): NamespaceNetwork {
  return typeof network === 'string' ? context.skip(network) : network
}

function start(place: Place, code: string): { readonly child: ChildProcess; readonly lines: Interface } {
  const [command, ...words] = [...place.through, process.execPath, '-e', code, nodePlace.host]
  const child = spawn(command, words, { stdio: ['pipe', 'pipe', 'inherit'] })
  processes.push(child)
  return { child, lines: createInterface({ input: child.stdout as NodeJS.ReadableStream }) }
}

/** A connection of the client to the node. */
class Dialled {
  readonly #child: ChildProcess
  readonly #lines: Interface
  readonly said: string[] = []

  constructor() {
    const { child, lines } = start(clientPlace, DIAL)
    this.#child = child
    this.#lines = lines.on('line', (line) => this.said.push(line))
  }

  send(text: string): void {
    this.#child.stdin?.write(`${text}\n`)
  }

  async until(line: string): Promise<void> {
    while (!this.said.includes(line)) await once(this.#lines, 'line')
  }
}

/** Returns the number of packets that the client has received. */
function received(): number {
  const [command, ...words] = [...clientPlace.through, 'ip', '-s', '-j', 'link', 'show', 'eth0']
  const [device] = JSON.parse(execFileSync(command, words, { encoding: 'utf8' })) as {
    readonly stats64: { readonly rx: { readonly packets: number } }
  }[]
  return device?.stats64.rx.packets ?? Number.NaN
}

async function echoes(dialled: Dialled, count: number): Promise<void> {
  for (let at = 0; at < count; at++) {
    dialled.send(`${at}`)
    await dialled.until(`${at}`)
  }
}

it('forwards traffic without faults, and reports the processes that sent none', async (context) => {
  const net = need(context)
  await net.place('idle')
  const dialled = new Dialled()
  await dialled.until('connected')
  await echoes(dialled, 20)
  expect(net.silent(['client', 'node-1', 'idle'])).toEqual(['idle'])
})

it('silently drops packets on a cut link, in each direction separately, and resumes after healing', async (context) => {
  const net = need(context)
  for (const [from, to] of [
    ['client', 'node-1'],
    ['node-1', 'client'],
  ] as const) {
    const dialled = new Dialled()
    await dialled.until('connected')
    net.cut([from], [to])
    dialled.send('late')
    // Another client is not affected and can connect in the meantime.
    const other = await net.place(`other-${from}`)
    const bystander = start(other, DIAL)
    expect(await once(bystander.lines, 'line')).toEqual(['connected'])
    expect(dialled.said).toEqual(['connected'])
    net.heal()
    await dialled.until('late')
    expect(dialled.said).toEqual(['connected', 'late'])
  }
})

it('drops a fraction of the packets, and TCP still delivers the data', async (context) => {
  const net = need(context)
  const dialled = new Dialled()
  await dialled.until('connected')
  net.lose(['client'], 0.2)
  await echoes(dialled, 10)
  expect(dialled.said).not.toContain('closed')
})

it('duplicates packets', async (context) => {
  const net = need(context)
  const dialled = new Dialled()
  await dialled.until('connected')
  const count = async (): Promise<number> => {
    const before = received()
    await echoes(dialled, 50)
    dialled.said.length = 0
    return received() - before
  }
  const once_ = await count()
  net.double(1)
  expect(await count()).toBeGreaterThan(once_ * 1.5)
  net.heal()
  expect(await count()).toBeLessThan(once_ * 1.5)
})

it("takes a process's link down, and its connections survive until it is up again", async (context) => {
  const net = need(context)
  const dialled = new Dialled()
  await dialled.until('connected')
  net.unplug(['node-1'])
  dialled.send('late')
  net.heal()
  await dialled.until('late')
  expect(dialled.said).toEqual(['connected', 'late'])
})

it('slows all traffic until healed', async (context) => {
  const net = need(context)
  net.slow(20, 100_000)
  const dialled = new Dialled()
  await dialled.until('connected')
  await echoes(dialled, 3)
  net.heal()
  await echoes(dialled, 5)
})

it('resets connections and notifies the peer', async (context) => {
  const net = need(context)
  const dialled = new Dialled()
  await dialled.until('connected')
  expect(net.each('reset', () => true)).toBe(1)
  await dialled.until('closed')
})

it('leaves a connection half open, which the client detects only when it sends data', async (context) => {
  const net = need(context)
  const dialled = new Dialled()
  await dialled.until('connected')
  expect(net.each('half-open', () => true)).toBe(1)
  const another = new Dialled()
  await another.until('connected')
  await echoes(another, 3)
  expect(dialled.said).toEqual(['connected'])
  dialled.send('anybody there?')
  await dialled.until('closed')
})

it('removes its devices on close, and cleans up after a killed run', async (context) => {
  const net = need(context)
  const names = (): string => ['netns', 'link'].map((what) => execFileSync('ip', ['-o', what], { encoding: 'utf8' })).join()
  expect(names()).toContain(`tmc${process.pid}-`)
  await net.close()
  expect(names()).not.toContain(`tmc${process.pid}-`)

  // Start a run that spawns a child in its network, then kill the run. The child inherits the run's standard output, so that stream closes
  // only when both processes have exited.
  const code = `
    const { NamespaceNetwork } = await import(${JSON.stringify(new URL('./namespaces.ts', import.meta.url).href)})
    const { spawn } = await import('node:child_process')
    const [command, ...words] = [...(await NamespaceNetwork.open().place('lost')).through, process.execPath]
    spawn(command, [...words, '-e', 'console.log("here"); setInterval(() => {}, 1000)'], { stdio: ['ignore', 'inherit', 'ignore'] })
  `
  const killed = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', '--input-type=module', '-e', code], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  const lines = createInterface({ input: killed.stdout })
  await once(lines, 'line')
  killed.kill('SIGKILL')
  await once(killed, 'exit')
  expect(names()).toContain(`tmc${killed.pid}-`)
  const ended = once(lines, 'close')
  network = NamespaceNetwork.open()
  expect(names()).not.toContain(`tmc${killed.pid}-`)
  await ended
})
