/** A node that does not respond to the pings of its peers is demoted, so a busy one must not lose them. */
import { expect, it, onTestFinished } from 'vitest'
import { PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { OPEN_NODE } from '../topologies.ts'

it('responds to empty streams that end while they wait for a time slice', async () => {
  const { entry } = await OPEN_NODE.deploy()
  const { clock, timers } = nodeRuntime()
  const channels = new PeerChannels(clock)
  onTestFinished(() => channels.close())
  const ping = () => channels.ping({ host: '127.0.0.1', port: entry.port }, timers, 60_000)
  expect(await ping()).toBe('served')
  expect(new Set(await Promise.all(Array.from({ length: 2000 }, ping)))).toEqual(new Set(['served']))
})
