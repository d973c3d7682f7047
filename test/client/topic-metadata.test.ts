import { expect, it } from 'vitest'
import { TidemarkError } from '../../protocol/errors.ts'
import { SimCluster } from '../sim/cluster.ts'

/** Starts a lookup that may not create the topic, and then two that may, while the first is in flight. */
async function lookUp(autoCreateTopics: boolean): Promise<string[]> {
  const cluster = new SimCluster({ seed: 1, nodeCount: 1, config: { autoCreateTopics } })
  await cluster.begin()
  const { client } = cluster.openClient()
  const first = client.refresh('orders')
  await cluster.advance(0)
  const results = await cluster.run(Promise.allSettled([first, client.refresh('orders', true), client.refresh('orders', true)]))
  return results.map(({ status }) => status)
}

it('auto-creates a topic even if a lookup without auto-creation is in flight', async () => {
  expect(await lookUp(true)).toEqual(['rejected', 'fulfilled', 'fulfilled'])
})

it('rejects all concurrent lookups if the cluster does not auto-create topics', async () => {
  expect(await lookUp(false)).toEqual(['rejected', 'rejected', 'rejected'])
})

it.each([
  ['NOT_LEADER', 'elsewhere:1'],
  ['NOT_COORDINATOR', undefined],
  ['NOT_CONTROLLER', undefined],
] as const)('a wrong hint in %s does not outlive a refresh', async (code, hinted) => {
  const cluster = new SimCluster({ seed: 1, nodeCount: 1, config: { autoCreateTopics: true } })
  await cluster.begin()
  const { client } = cluster.openClient()
  const { partitions } = await cluster.run(client.refresh('orders', true))
  for (const leaderEpoch of [8, 9])
    client.updateLeader('orders', 0, new TidemarkError(code, undefined, { leader: { nodeId: 7, leaderEpoch, host: 'elsewhere', port: 1 } }))
  expect(client.knownTopic('orders')?.partitions[0]?.address).toBe(hinted)
  expect((await cluster.run(client.refresh('orders'))).partitions).toEqual(partitions)
})
