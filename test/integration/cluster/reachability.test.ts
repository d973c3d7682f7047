/** A secured broker whose advertised host name does not lead to it yet, as while DNS caches have its old IP address. */
import { once } from 'node:events'
import net from 'node:net'
import { pipeline } from 'node:stream'
import { expect, it, onTestFinished } from 'vitest'
import { guardedNodes } from '../auth/auth-support.ts'
import { startAll, type TestNode } from '../cluster-support.ts'

/** A proxy in front of the node. Until `isOpen` is set, it never responds, like an IP address that is no longer in use. */
async function startProxy(node: TestNode): Promise<{ readonly port: number; isOpen: boolean }> {
  const server = net.createServer((socket) => {
    if (proxy.isOpen) pipeline(socket, net.connect(node.port, '127.0.0.1'), socket, () => {})
    else socket.on('error', () => {}).resume()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const proxy = { port: (server.address() as net.AddressInfo).port, isOpen: false }
  return proxy
}

it('is live but not ready until the other brokers can connect to it, and can be stopped while it waits', async () => {
  const nodes = await guardedNodes(3)
  const node = nodes[2] as TestNode
  const voters = node.settings.voters?.slice(0, 2) ?? []
  for (const one of nodes) one.settings = { ...one.settings, voters }
  await startAll(nodes.slice(0, 2))
  const proxy = await startProxy(node)
  node.settings = { ...node.settings, roles: ['broker'], advertise: [{ host: 'localhost', port: proxy.port }] }
  const events: string[] = []
  const record = (event: string): void => {
    if (event.startsWith('address.')) events.push(event)
  }
  node.log = { debug() {}, info: record, warn: record, error: record }
  const statuses = () => Promise.all(['livez', 'readyz'].map(async (path) => (await fetch(`http://${node.address}/${path}`)).status))

  const stop = new AbortController()
  const stopped = node.start({ signal: stop.signal })
  await expect.poll(() => events).toHaveLength(1)
  stop.abort()
  await expect(stopped).rejects.toMatchObject({ code: 'SHUTTING_DOWN' })

  const started = node.start()
  await expect.poll(() => events).toHaveLength(2)
  expect(await statuses()).toEqual([200, 503])
  proxy.isOpen = true
  await started
  expect(await statuses()).toEqual([200, 200])
  expect(events).toEqual(['address.awaited', 'address.awaited'])
})
