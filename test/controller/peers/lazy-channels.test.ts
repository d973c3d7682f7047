/** A formerly standalone node cannot load its peer connection code, because an update has replaced the files. */
import { expect, it } from 'vitest'
import { GrpcQuorumTransport } from '../../../controller/quorum/grpc-quorum-transport.ts'
import { LazyChannels } from '../../../controller/peers/lazy-channels.ts'
import { PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { makeMessage } from '../../../controller/raft/messages.ts'
import { ClusterService } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { nodeRuntime, silentLog } from '../../../runtime/node.ts'
import { settle } from '../fixtures.ts'
import { senderOf, voter } from '../quorum-fixtures.ts'

const GONE = new Error('the files of another version are in their place')

it('retries a failed load of the peer connections on the next request, and logs the first failure', async () => {
  const said: string[] = []
  const present = new PeerChannels(nodeRuntime().clock)
  let failures = 2
  const channels = new LazyChannels(
    async () => {
      if (failures-- > 0) throw GONE
      return present
    },
    { ...silentLog, error: (event) => said.push(event) },
  )
  for (let at = 0; at < 2; at++) await expect(channels.load()).rejects.toBe(GONE)
  expect(await channels.load()).toBe(present)
  expect(await channels.load()).toBe(present)
  expect(said).toEqual(['peers.unavailable'])
  await channels.close()
})

it('a request after the node has closed its connections fails with a shutdown error', async () => {
  const channels = new PeerChannels(nodeRuntime().clock)
  const ask = () => channels.call({ host: '127.0.0.1', port: 1 }, ClusterService.describeQuorum, {}, { timeoutMs: 5000 })
  await expect(ask()).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  channels.close()
  await expect(ask()).rejects.toMatchObject({ code: 'SHUTTING_DOWN', outcome: 'failed' })
})

it('a controller without connections keeps running, drops its messages and retries', async () => {
  const lost: number[] = []
  const receiver = { receive() {}, unreachable: (nodeId: number) => lost.push(nodeId), disconnected() {}, snapshotSent() {} }
  let attempts = 0
  const transport = new GrpcQuorumTransport(receiver, nodeRuntime().clock, async () => {
    attempts++
    throw GONE
  })
  for (let at = 0; at < 2; at++) {
    transport.send(voter(2), makeMessage({ type: 'heartbeat', from: 1, to: 2, term: 1 }), senderOf())
    await settle()
  }
  expect([attempts, lost]).toEqual([2, [2, 2]])
  await transport.close()
})
