import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../client/index.ts'
import { ClusterService, DescribeClusterRequest } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { silentLog } from '../../../runtime/node.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { clients, startAll, type TestNode } from '../cluster-support.ts'
import { writeFile } from '../tls-support.ts'
import { ADMIN, guardedNodes, PlainClient, showing } from './auth-support.ts'

function describeCluster({ address }: TestNode, headers: Record<string, string>): Promise<unknown> {
  const client = new PlainClient(address)
  return client.call(ClusterService.describeCluster, fromPartial(DescribeClusterRequest, {}), headers).finally(() => client.close())
}

it('a node that has not loaded users and ACLs yet returns a retriable error instead of rejecting valid clients', async () => {
  const [first, second, late] = (await guardedNodes(3)) as [TestNode, TestNode, TestNode]
  await startAll([first, second, late])
  await late.stop()
  const tm = await connect(first.address, { auth: ADMIN })
  clients.push(tm)
  await tm.admin.rules.add(['app', 'ANONYMOUS'].map((user) => ({ user, operation: 'describe', cluster: true })))
  const token = await tm.admin.users.createToken('app', 'test')

  // With the wrong cluster secret the node cannot fetch the metadata, so it never finishes starting.
  await writeFile(late.files, '/secrets/cluster', 'the secret of another cluster')
  const warnings: string[] = []
  late.log = { ...silentLog, warn: (event) => void warnings.push(event) }
  const stop = new AbortController()
  const starting = late.start({ signal: stop.signal })
  onTestFinished(async () => {
    stop.abort()
    await starting.catch(() => {})
  })
  await expect.poll(() => warnings).toContain('node.refuses-this-one')

  for (const headers of [showing(token), {}]) {
    await expect.poll(() => describeCluster(first, headers)).toMatchObject({ clusterId: first.running?.clusterId })
    await expect(describeCluster(late, headers)).rejects.toMatchObject({ code: 'UNAVAILABLE', retriable: true })
  }
})
