/** The initial replication factor of a coordinator's internal topic. */
import { expect, it } from 'vitest'
import { InternalTopic, type InternalTopicParts } from '../../../broker/coordinator/internal-topic.ts'
import { alterNodes } from '../../../controller/metadata/alter-nodes.ts'
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { createTopics } from '../../../controller/metadata/topics.ts'
import type { RequestOf } from '../../../controller/requests/requests.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { clusterOf, commit, createContext } from '../../controller/fixtures.ts'

/**
 * Returns the replication factor of the internal topic after its first use, in a cluster that started with three voters. `voters` are the
 * current voters.
 */
async function replicasIn(before: MetadataImage, voters: readonly number[]): Promise<number | undefined> {
  let image = before
  const send = async (name: string, request: unknown): Promise<unknown> => {
    if (name === 'describeQuorum') return { members: voters.map((nodeId) => ({ nodeId, voter: true })) }
    const decision = createTopics(image, request as RequestOf<'createTopics'>, createContext())
    image = commit(image, decision)
    return decision.response
  }
  const view = {
    waitForVersion: async () => {},
    get image() {
      return image
    },
  } as unknown as InternalTopicParts['view']
  const controller = { send } as unknown as InternalTopicParts['controller']
  const topic = new InternalTopic({ name: CONSUMER_OFFSETS_TOPIC, view, controller, partitions: 1, replicas: 0, votersCount: 3 })
  await topic.ensure()
  return topic.metadata?.partitions[0]?.replicas.length
}

it('in a three-node cluster, coordinator state is replicated to all nodes', async () => {
  expect(await replicasIn(clusterOf(3), [1, 2, 3])).toBe(3)
})

it('topic creation waits for an unregistered voter, because one replica is too few for three nodes', async () => {
  await expect(replicasIn(clusterOf(2), [1, 2, 3])).rejects.toMatchObject({ code: 'COORDINATOR_NOT_AVAILABLE' })
})

it('topic creation does not wait for a draining or removed node', async () => {
  const image = clusterOf(3)
  const drained = commit(image, alterNodes(image, { nodes: [{ nodeId: 3, action: 'drain' }] }))
  expect(await replicasIn(drained, [1, 2, 3])).toBe(1)
  expect(await replicasIn(clusterOf(2), [1, 2])).toBe(1)
})
