/** The rotation of the cluster secret as docs/operations/authentication.md describes it. */
import { expect, it } from 'vitest'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import type { AuthSettings } from '../../../broker/config/node-config.ts'
import { NODE_PROOF_HEADER } from '../../../protocol/grpc/forwarding.ts'
import { isrOf, numbers, send, type TestNode, valuesIn } from '../cluster-support.ts'
import { writeFile } from '../tls-support.ts'
import { ClusterService } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { ADMIN, PlainClient, SECRET, sessionAt, showing } from './auth-support.ts'
import { clientAs, startGuarded } from './client-support.ts'

const NEW_SECRET = 'the secret that replaces the first one'
const [OLD_FILE, NEW_FILE] = ['/secrets/cluster', '/secrets/new']

const asNode = (secret: string): Record<string, string> => ({ [NODE_PROOF_HEADER]: new NodeSecret(secret).proof })

/** For each node, whether it accepts a call with these headers. */
function acceptance(nodes: readonly TestNode[], headers: Record<string, string>): Promise<boolean[]> {
  const accepts = async ({ address }: TestNode): Promise<boolean> => {
    const client = new PlainClient(address)
    try {
      await client.call(ClusterService.describeCluster, {}, headers)
      return true
    } catch (error) {
      expect(error).toMatchObject({ code: 'UNAUTHENTICATED' })
      return false
    } finally {
      client.close()
    }
  }
  return Promise.all(nodes.map(accepts))
}

it('three rolling restarts under load replace the secret with authentication on, and the old secret is rejected afterwards', async () => {
  const nodes = await startGuarded(3)
  const [all, none] = [nodes.map(() => true), nodes.map(() => false)]
  const tm = await clientAs(ADMIN, nodes)
  await tm.admin.createTopic('t', { partitions: 3, replicas: 3 })
  const oldSession = showing(await sessionAt(nodes[0] as TestNode, ADMIN))
  const rotated = new AbortController()
  let sent = 0
  const produce = async (): Promise<void> => {
    for (; !rotated.signal.aborted; sent += 10) await send(tm, 't', sent, sent + 10)
  }
  const roll = async (files: Partial<AuthSettings>): Promise<void> => {
    for (const node of nodes) {
      await node.stop()
      await writeFile(node.files, NEW_FILE, NEW_SECRET)
      node.settings = { ...node.settings, auth: { ...(node.settings.auth as AuthSettings), ...files } }
      await node.start()
      await expect.poll(() => isrOf(tm, 't')).toEqual([3, 3, 3])
      expect(await acceptance(nodes, {})).toEqual(none)
    }
  }
  const rotate = async (): Promise<void> => {
    await roll({ clusterSecretFile: OLD_FILE, secondaryClusterSecretFile: NEW_FILE })
    await roll({ clusterSecretFile: NEW_FILE, secondaryClusterSecretFile: OLD_FILE })
    const newSession = showing(await sessionAt(nodes[0] as TestNode, ADMIN))
    for (const headers of [asNode(SECRET), oldSession]) expect(await acceptance(nodes, headers)).toEqual(all)
    await roll({ clusterSecretFile: NEW_FILE, secondaryClusterSecretFile: '' })
    for (const headers of [asNode(SECRET), oldSession]) expect(await acceptance(nodes, headers)).toEqual(none)
    for (const headers of [asNode(NEW_SECRET), newSession]) expect(await acceptance(nodes, headers)).toEqual(all)
  }
  await Promise.all([produce(), rotate().finally(() => rotated.abort())])
  expect(await valuesIn(tm, 't')).toEqual(numbers(sent))
})

it('refuses a secondary secret without a primary one', () => {
  const flags = { 'auth.secondary_cluster_secret_file': NEW_FILE }
  expect(() => loadNodeConfig({ flags })).toThrow('auth.secondary_cluster_secret_file requires auth.cluster_secret_file')
})
