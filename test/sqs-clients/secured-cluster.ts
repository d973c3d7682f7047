/** Three node processes that require TLS and authentication. They are killed when this process exits. */
import { randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import tls from 'node:tls'
import { CreateQueueCommand, SQSClient } from '@aws-sdk/client-sqs'
import { createAuthority, issue } from '../../cli/security/certificate-maker.ts'
import type { RuleOperation } from '../../client/admin/acl-admin.ts'
import { connect, type Tidemark } from '../../client/index.ts'
import { awsEnvironment, type StaticCredentials } from '../support/aws-environment.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'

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
export async function startSecuredCluster(directory: string): Promise<SecuredCluster> {
  const file = (name: string, text: string): string => {
    writeFileSync(join(directory, name), text, { mode: 0o600 })
    return join(directory, name)
  }
  const validity = { days: 2, nowMs: Date.now() }
  const authority = createAuthority({ commonName: 'SQS clients', ...validity })
  const { cert, key } = issue(authority, { commonName: 'node', hosts: ['127.0.0.1'], ...validity })
  const [caFile, password] = [file('ca.pem', authority.cert), randomUUID()]
  tls.setDefaultCACertificates([authority.cert])
  const { nodes, addresses } = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {
    TIDEMARK_AUTH_MODE: 'required',
    TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: file('admin', password),
    TIDEMARK_AUTH_CLUSTER_SECRET_FILE: file('secret', randomUUID()),
    TIDEMARK_TLS_MODE: 'required',
    TIDEMARK_TLS_CERT: file('node.pem', cert),
    TIDEMARK_TLS_KEY: file('node.key', key),
    TIDEMARK_TLS_CA: caFile,
    TIDEMARK_LIMITS_DISK_MIN_FREE: '0B',
  })
  for (const [at, node] of nodes.entries()) {
    node.scheme = 'https'
    node.logPath = join(directory, `node-${at + 1}.log`)
    process.prependListener('exit', () => node.signal('SIGKILL'))
  }
  await Promise.all(nodes.map((node) => node.start()))
  const { admin } = await connect(addresses, { auth: { user: 'admin', password }, tls: { ca: authority.cert } })
  return { nodes, admin, caFile, directory }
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
