/** SQS clients for the test topologies. */
import type { SQS } from '@aws-sdk/client-sqs'
import { beforeAll } from 'vitest'
import { sqsAt, TestQueue } from '../../support/sqs.ts'
import { queueSettings } from '../jobs/job-support.ts'
import type { Deployment, DeployOptions, Topology } from '../topologies.ts'

export async function sqsOf(cluster: Deployment, user = 'app', node = cluster.entry): Promise<SQS> {
  return sqsAt(cluster.url('', node), cluster.isSecured ? await cluster.admin.admin.users.createAccessKey(user) : undefined)
}

/** Starts one deployment for the tests of a `describe` block. */
export function shareSqs(deploy: Topology['deploy'], options: DeployOptions = {}) {
  const shared = {
    create: (name, attributes) => TestQueue.create(shared.sqs, name, attributes),
  } as { cluster: Deployment; sqs: SQS; create: (name: string, attributes?: Record<string, string>) => Promise<TestQueue> }
  beforeAll(async () => {
    shared.cluster = await deploy({ settings: queueSettings({}), ...options, shared: true })
    shared.sqs = await sqsOf(shared.cluster)
    return () => shared.cluster.close()
  })
  return shared
}
