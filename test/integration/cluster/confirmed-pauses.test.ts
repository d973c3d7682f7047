/** Changes that stop deliveries, while the leader of the topic is behind on metadata. */
import { beforeAll, expect, it, vi } from 'vitest'
import { Router } from '../../../broker/records/router.ts'
import type { TestNode } from '../cluster-support.ts'
import { lagMetadata } from '../metadata-lag.ts'
import { post } from '../schedules/schedule-support.ts'
import { type Deployment, SECURED_CLUSTER } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'

let cluster: Deployment

beforeAll(async () => {
  // The session timeout is long, so that the slow node keeps its metadata lease.
  cluster = await SECURED_CLUSTER.deploy({ shared: true, failover: true, settings: { ...ALLOW_RECEIVERS, sessionTimeoutMs: 60_000 } })
  await cluster.createTopic('orders')
  await cluster.createTopic('copies')
  return () => cluster.close()
})

const webhook = async (name: string) => cluster.tm.admin.push.create(name, { topic: 'orders', url: (await Receiver.start()).url })
const route = (name: string) => cluster.tm.admin.routes.create(name, { from: 'orders', to: 'copies' })
const pauseOf = (name: string) => ({ resources: [{ resource: { scope: 'CONFIG_SCOPE_GROUP', name }, set: { paused: 'true' } }] })

it.each([
  ['Cluster/AlterConfigs', async () => {}, pauseOf],
  ['Push/PauseSubscription', webhook, (name: string) => ({ name })],
  ['Push/DeleteSubscription', webhook, (name: string) => ({ name })],
  ['Routes/PauseRoute', route, (name: string) => ({ name })],
])('%s is confirmed only when a slow node has applied it', async (call, create, requestFor) => {
  const name = call.replace('/', '-')
  await create(name)
  const { controllerId } = await cluster.admin.admin.describeCluster()
  const controller = cluster.nodes.find(({ nodeId }) => nodeId === controllerId) as TestNode
  const slow = cluster.nodes.find((node) => node !== controller) as TestNode
  await cluster.untilInSync()
  using lag = lagMetadata(slow)
  // The lag ends when the slow node is asked again, after it has failed to catch up once.
  const { callNode } = Router.prototype
  let askedCount = 0
  using _calls = vi.spyOn(Router.prototype, 'callNode').mockImplementation(function (this: Router, ...asked) {
    if (asked[1] === slow.nodeId && asked[2] === 'Cluster/DescribeTopics' && ++askedCount === 2) lag[Symbol.dispose]()
    return callNode.apply(this, asked)
  })
  expect(await post(cluster, controller, call, requestFor(name))).toMatchObject({ status: 200 })
  expect(askedCount).toBeGreaterThan(1)
})
