/** A secured cluster that is killed when this process exits, and its SQS users and queues. */
import { join } from 'node:path'
import { CreateQueueCommand, SQSClient } from '@aws-sdk/client-sqs'
import type { RuleOperation } from '../../../client/admin/acl-admin.ts'
import { connect, type Tidemark } from '../../../client/index.ts'
import { awsEnvironment, type StaticCredentials } from '../../support/aws-environment.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { ADMIN, authority, caFileIn, startSecuredCluster } from '../../support/secured-cluster.ts'

export interface SecuredCluster {
  readonly nodes: readonly NodeProcess[]
  /** The superuser's admin client. */
  readonly admin: Tidemark['admin']
  readonly caFile: string
  /** Contains the data directories and the logs. */
  readonly directory: string
}

/** The operations that a user may perform on the topic and the group of a queue. */
export interface Permissions {
  readonly topic: readonly RuleOperation[]
  readonly group: readonly RuleOperation[]
}

/** Starts the nodes, and makes their CA the only one that this process trusts. */
export async function startCluster(directory: string): Promise<SecuredCluster> {
  const { nodes, addresses } = await startSecuredCluster(directory, {
    prepare(node, nodeId) {
      node.logPath = join(directory, `node-${nodeId}.log`)
      process.prependListener('exit', () => node.signal('SIGKILL'))
    },
  })
  const { admin } = await connect(addresses, { auth: ADMIN, tls: { ca: authority.cert } })
  return { nodes, admin, caFile: caFileIn(directory), directory }
}

/** Creates a user who has only `permissions`, and returns its access key. */
export async function createUser(
  { admin }: SecuredCluster,
  user: string,
  queue: string,
  permissions: Permissions,
): Promise<StaticCredentials> {
  await admin.rules.add([
    ...permissions.topic.map((operation) => ({ user, operation, topic: queue })),
    ...permissions.group.map((operation) => ({ user, operation, group: `sqs.${queue}` })),
  ])
  return admin.users.createAccessKey(user)
}

/** Creates a queue through the SQS API. Its short visibility timeout limits the wait for the tasks of a killed worker. */
export async function createQueue(cluster: SecuredCluster, queue: string): Promise<void> {
  const credentials = await createUser(cluster, `${queue}-creator`, queue, { topic: ['create'], group: [] })
  const { address } = cluster.nodes[0] as NodeProcess
  const sqs = new SQSClient({ endpoint: `https://${address}`, region: 'us-east-1', credentials })
  await sqs.send(new CreateQueueCommand({ QueueName: queue, Attributes: { VisibilityTimeout: '5' } }))
  sqs.destroy()
}

/** Returns a command prefix that replaces the environment, so that the only endpoint of a program is `node`. */
export function confinedTo(node: NodeProcess, credentials: StaticCredentials): string[] {
  return ['env', '-i', ...Object.entries(awsEnvironment('https', node.port, credentials)).map(([name, value]) => `${name}=${value}`)]
}
