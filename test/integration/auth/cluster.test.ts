import { afterEach, describe, expect, it } from 'vitest'
import { FORWARDED_HEADER } from '../../../protocol/grpc/forwarding.ts'
import {
  ClusterService,
  CreateTopicsRequest,
  DescribeClusterRequest,
  DescribeTopicsRequest,
} from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { ArchiveReportsService } from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import { ControllerService, FetchMetadataRequest, RegisterNodeRequest } from '../../../protocol/gen/tidemark/v1/controller.ts'
import { FetchRequest, LogService } from '../../../protocol/gen/tidemark/v1/log.ts'
import { QuorumMessage, QuorumService } from '../../../protocol/gen/tidemark/v1/quorum.ts'
import { ReplicaFetchRequest, ReplicaService } from '../../../protocol/gen/tidemark/v1/replica.ts'
import { silentLog } from '../../../runtime/node.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { startAll, type TestNode } from '../cluster-support.ts'
import { writeFile } from '../tls-support.ts'
import { AS_ADMIN, guardedNodes, PlainClient, rule, showing, tokenOf } from './auth-support.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

const plain: PlainClient[] = []
afterEach(() => {
  for (const client of plain.splice(0)) client.close()
})

function clientOf({ address }: TestNode): PlainClient {
  const client = new PlainClient(address)
  plain.push(client)
  return client
}

function createTopic(client: PlainClient, name: string, replicas: number): Promise<unknown> {
  const request = fromPartial(CreateTopicsRequest, { topics: [{ name, partitions: 1, replicas }] })
  return client.call(ClusterService.createTopics, request, AS_ADMIN)
}

describe('three nodes that authenticate each other with a cluster secret', () => {
  it('form a cluster, and all of them apply new tokens and ACLs', async () => {
    const nodes = (await guardedNodes(3)) as [TestNode, TestNode, TestNode]
    await startAll(nodes)
    const [first, second, third] = nodes.map(clientOf) as [PlainClient, PlainClient, PlainClient]
    await createTopic(first, 'orders', 3)
    const describe = fromPartial(DescribeTopicsRequest, { topics: ['orders'], current: true })
    await expect(second.call(ClusterService.describeTopics, describe, showing('tmk_app'))).rejects.toMatchObject({
      code: 'UNAUTHENTICATED',
    })
    const active = (await first.call(ClusterService.describeCluster, fromPartial(DescribeClusterRequest, {}), AS_ADMIN)).controllerId
    await [first, second, third][active - 1]?.alterAccess([tokenOf('app', 'tmk_app'), rule('app', { resourceName: 'orders' })])
    for (const client of [first, second, third])
      await expect
        .poll(async () => {
          const answer = client.call(ClusterService.describeTopics, describe, showing('tmk_app'))
          return (await answer.catch(() => undefined))?.topics[0]?.partitions[0]?.isr.length
        })
        .toBe(3)
  })

  it('S07 let no client impersonate a node, whatever its permissions', async () => {
    const [node] = (await guardedNodes(1)) as [TestNode]
    await node.start()
    const client = clientOf(node)
    const refused = { code: 'CLUSTER_AUTHORIZATION_FAILED', message: expect.stringContaining('auth.cluster_secret_file') }
    const asNode = { ...AS_ADMIN, 'tidemark-node-proof': 'made up' }
    await expect(
      client.call(ControllerService.registerNode, fromPartial(RegisterNodeRequest, { nodeId: 7 }), asNode),
    ).rejects.toMatchObject(refused)
    await expect(client.call(ControllerService.fetchMetadata, fromPartial(FetchMetadataRequest, {}), asNode)).rejects.toMatchObject(refused)
    const restore = { topics: [], records: [], nextProducerId: 0 }
    await expect(client.call(ControllerService.restoreMetadata, restore, asNode)).rejects.toMatchObject(refused)
    await expect(client.call(ControllerService.commitArchives, { nodeId: 1, commits: [] }, asNode)).rejects.toMatchObject(refused)
    await expect(client.call(ArchiveReportsService.reportArchive, { topics: [], metadataVersion: 0 }, asNode)).rejects.toMatchObject(
      refused,
    )
    await expect(client.call(ReplicaService.fetch, fromPartial(ReplicaFetchRequest, {}), asNode)).rejects.toMatchObject(refused)
    await expect(client.call(QuorumService.send, fromPartial(QuorumMessage, {}), asNode)).rejects.toMatchObject(refused)
  })

  it('reject a node that restarts with a different secret, and that node logs the reason', async () => {
    const said: string[] = []
    const nodes = (await guardedNodes(3)) as [TestNode, TestNode, TestNode]
    await startAll(nodes)
    const [first, , stranger] = nodes
    await stranger.stop()
    await writeFile(stranger.files, '/secrets/cluster', 'the secret of another cluster')
    stranger.log = { ...silentLog, warn: (event) => void said.push(event) }
    const stop = new AbortController()
    const starting = stranger.start({ signal: stop.signal })
    await expect.poll(() => said).toContain('node.refuses-this-one')
    const client = clientOf(first)
    await expect
      .poll(async () => {
        const { nodes: known } = await client.call(ClusterService.describeCluster, fromPartial(DescribeClusterRequest, {}), AS_ADMIN)
        return known.find(({ nodeId }) => nodeId === 3)?.alive
      })
      .toBe(false)
    stop.abort()
    await expect(starting).rejects.toMatchObject({ code: 'SHUTTING_DOWN' })
  })
})

describe('a client', () => {
  it('S15 that sets the forwarding header is still authorized as a client', async () => {
    const [node] = (await guardedNodes(1)) as [TestNode]
    await node.start()
    const client = clientOf(node)
    await client.alterAccess([tokenOf('app', 'tmk_app')])
    const request = fromPartial(CreateTopicsRequest, { topics: [{ name: 'orders' }] })
    const headers = { ...showing('tmk_app'), [FORWARDED_HEADER]: '1' }
    const { topics } = await client.call(ClusterService.createTopics, request, headers)
    expect(topics[0]?.error).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
  })

  it('S06 with a parked fetch gets an error when its read permission is revoked', async () => {
    const [node] = (await guardedNodes(1)) as [TestNode]
    await node.start()
    const client = clientOf(node)
    await createTopic(client, 'orders', 1)
    const right = rule('app', { resourceName: 'orders' })
    await client.alterAccess([tokenOf('app', 'tmk_app'), right])
    const fetch = fromPartial(FetchRequest, { partitions: [{ topic: 'orders' }], maxWaitMs: NEVER_MS, minBytes: 1 })
    const waiting = client.call(LogService.fetch, fetch, showing('tmk_app'))
    await expect.poll(async () => /^tidemark_fetch_parked (\d+)/m.exec(await metrics(node))?.[1]).toBe('1')
    await client.alterAccess([{ ...right, removed: true }])
    expect((await waiting).partitions[0]?.error).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
  })
})

async function metrics({ address }: TestNode): Promise<string> {
  return (await fetch(`http://${address}/metrics`, { headers: AS_ADMIN })).text()
}
