/**
 * The two deployments that every feature is tested on:
 *
 * - one node without TLS or authentication;
 * - three nodes with TLS, authentication and ACLs. Requests enter through a node that leads nothing, as a user who is not a superuser.
 *
 * ```ts
 * describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
 *   it('…', async () => {
 *     const cluster = await deploy()
 *     await cluster.fetch('/topics/orders/records')
 * ```
 *
 * A deployment is stopped after its test. Tests that use distinct topic and group names can share one with `shareCluster`.
 */
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { beforeAll, expect, vi } from 'vitest'
import type { NodeConfig } from '../../broker/config/node-config.ts'
import type { StartOptions } from '../../broker/node/server.ts'
import { connect, type ConnectOptions, type CreateTopicOptions, type Rule, type Tidemark } from '../../client/index.ts'
import { AUDIT_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { ADMIN, AS_ADMIN, guardedNodes } from './auth/auth-support.ts'
import { clients, clusterOf, nodes as nodesOfTest, type TestNode } from './cluster-support.ts'
import { authority, giveCertificate } from './tls-support.ts'

// Trust the test CA, so that `fetch` and `EventSource` can verify the nodes' certificates.
setDefaultCACertificates([...getCACertificates('default'), authority.cert])

export interface DeployOptions {
  readonly settings?: Partial<NodeConfig>
  readonly limits?: Partial<NodeConfig['limits']>
  readonly start?: Pick<StartOptions, 'openConsole' | 'configEntries'>
  /**
   * Set this in tests that stop a leader. Topics then have three replicas, and the entry node may lead any topic except those from
   * `createTopic`.
   *
   * By default the entry node is drained: the other two nodes hold all replicas, including those of internal and auto-created topics.
   */
  readonly failover?: boolean
  /** Keeps the deployment, with its `tm` and `admin` clients, running until `close` instead of until the end of the test. */
  readonly shared?: boolean
  /** Stores the data in temporary directories instead of in memory, so that writes and fsyncs take real time. */
  readonly onDisk?: boolean
  /** On three nodes, puts node n in the rack `rack-n`. */
  readonly racks?: boolean
}

export interface User {
  readonly name: string
  /** The user's bearer token, which was created under the token name `test`. */
  readonly token: string
  readonly headers: { readonly authorization: string }
}

type Grant = Rule extends infer One ? (One extends Rule ? Omit<One, 'user'> : never) : never

/** Permissions of the default user: all operations, granted through ACLs. */
const APP_GRANTS: readonly Grant[] = [
  { operation: 'all', topic: '*' },
  { operation: 'all', group: '*' },
  { operation: 'all', cluster: true },
]

export class Deployment {
  readonly nodes: readonly TestNode[]
  /** The node that receives all requests. */
  readonly entry: TestNode
  readonly isSecured: boolean
  /** A client that is connected as the superuser. */
  admin!: Tidemark
  /** A client that is connected as the default user, `app`. */
  tm!: Tidemark
  /** The default user. Undefined on a node without authentication. */
  user: User | undefined
  readonly #options: DeployOptions

  private constructor(nodes: readonly TestNode[], isSecured: boolean, options: DeployOptions) {
    this.nodes = nodes
    this.entry = nodes[0] as TestNode
    this.isSecured = isSecured
    this.#options = options
  }

  static async open(options: DeployOptions = {}): Promise<Deployment> {
    const deployment = new Deployment(await clusterOf(1, options.settings), false, options)
    if (options.onDisk) await deployment.entry.useDisk()
    await deployment.#start()
    deployment.tm = deployment.admin = await deployment.connect()
    return deployment.#setLifetime()
  }

  static async secured(options: DeployOptions = {}): Promise<Deployment> {
    const { auth, ...settings } = options.settings ?? {}
    const nodes = await guardedNodes(3, auth, { ...(options.failover !== true && { defaultReplicas: 2 }), ...settings })
    for (const node of nodes) await giveCertificate(node)
    if (options.racks) for (const node of nodes) node.settings = { ...node.settings, rack: `rack-${node.nodeId}` }
    if (options.onDisk) for (const node of nodes) await node.useDisk()
    const deployment = new Deployment(nodes, true, options)
    await deployment.#start()
    deployment.admin = await deployment.connect({ auth: ADMIN })
    deployment.user = await deployment.createUser('app', APP_GRANTS)
    if (options.failover !== true) await deployment.#drainEntry()
    deployment.tm = await deployment.connect()
    return deployment.#setLifetime()
  }

  url(path: string, node: TestNode = this.entry): string {
    return `${this.isSecured ? 'https' : 'http'}://${node.address}${path}`
  }

  /** Sends a request to the entry node as the default user, unless `init` has its own `authorization`. */
  fetch(path: string, init: Omit<RequestInit, 'headers'> & { readonly headers?: Record<string, string> } = {}): Promise<Response> {
    return fetch(this.url(path), { ...init, headers: { ...this.user?.headers, ...init.headers } })
  }

  /** TLS settings and credentials of the default user. */
  get security(): Pick<ConnectOptions, 'tls' | 'auth'> {
    return { ...(this.isSecured && { tls: { ca: authority.cert } }), ...(this.user && { auth: { token: this.user.token } }) }
  }

  /** A library client that bootstraps from the entry node, by default as the default user. It is closed after the test. */
  async connect(options: ConnectOptions = {}): Promise<Tidemark> {
    const tm = await connect(this.entry.address, { ...this.security, ...options })
    clients.push(tm)
    return tm
  }

  /** Creates a user with a token and ACLs. Resolves when every running node has applied them. */
  async createUser(name: string, grants: readonly Grant[] = []): Promise<User> {
    const { rules, users } = this.admin.admin
    if (grants.length > 0) await rules.add(grants.map((grant) => ({ ...grant, user: name }) as Rule))
    const token = await users.createToken(name, 'test')
    await this.untilInSync()
    return { name, token, headers: { authorization: `Bearer ${token}` } }
  }

  /** Resolves when every running node has caught up with the newest metadata version among them. */
  async untilInSync(): Promise<void> {
    const request = { method: 'POST', headers: { ...(this.isSecured && AS_ADMIN), 'content-type': 'application/json' }, body: '{}' }
    const versionOf = async (node: TestNode): Promise<number> => {
      const response = await fetch(this.url('/tidemark.v1.Cluster/DescribeCluster', node), request)
      return Number(((await response.json()) as { metadataVersion?: string }).metadataVersion ?? 0)
    }
    const versions = (): Promise<number[]> => Promise.all(this.nodes.filter(({ running }) => running !== undefined).map(versionOf))
    const latest = Math.max(...(await versions()))
    await eventually(async () => expect(Math.min(...(await versions()))).toBeGreaterThanOrEqual(latest))
  }

  /** Creates a topic. On three nodes, the entry node leads none of its partitions. */
  async createTopic(name: string, options: CreateTopicOptions = {}): Promise<void> {
    const { admin } = this.admin
    await admin.createTopic(name, options)
    if (this.#options.failover !== true || this.nodes.length === 1) return
    const { nodeId } = this.entry
    for (const { partition, replicas } of (await admin.describeTopic(name)).partitions)
      if (replicas[0] === nodeId) await admin.cluster.reassign(name, partition, [...replicas.slice(1), nodeId])
    const leaders = async (): Promise<unknown[]> => {
      await admin.cluster.electLeaders([{ topic: name }])
      return (await admin.describeTopic(name)).partitions.map(({ leader }) => leader)
    }
    await eventually(async () => expect(await leaders()).not.toContain(nodeId))
  }

  /** Lets the default user read an internal topic, which wildcard ACLs do not cover. */
  async allowReading(topic: string): Promise<void> {
    if (this.user !== undefined) await this.admin.admin.rules.add([{ user: this.user.name, operation: 'read', topic }])
    await this.untilInSync()
  }

  async leaderOf(topic: string, partition = 0): Promise<TestNode> {
    const { leader } = (await this.admin.admin.describeTopic(topic)).partitions[partition] ?? {}
    const node = this.nodes.find(({ nodeId }) => nodeId === leader)
    if (node === undefined) throw new Error(`${topic}-${partition} has no leader`)
    return node
  }

  /** Starts a stopped node again with the options of the deployment. */
  start(node: TestNode): Promise<void> {
    return node.start(this.#options.start)
  }

  /** Stops all nodes, runs `whileDown`, and starts them again. */
  async restart(whileDown?: () => unknown): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()))
    await whileDown?.()
    await this.#start()
  }

  /** Stops a shared deployment. */
  async close(): Promise<void> {
    await Promise.all([this.tm.close(), this.admin.close()])
    await Promise.all(this.nodes.map((node) => node.discard()))
  }

  /** Exempts a shared deployment from the cleanup after each test. */
  #setLifetime(): this {
    if (this.#options.shared !== true) return this
    remove(nodesOfTest, this.nodes)
    remove(clients, [this.tm, this.admin])
    return this
  }

  async #start(): Promise<void> {
    for (const node of this.nodes) node.limits = { ...this.#options.limits }
    await Promise.all(this.nodes.map((node) => this.start(node)))
  }

  /**
   * Drains the entry node. First reassigns the audit topic to the other nodes, because its replicas must fit on those. No other topic can
   * exist this early.
   */
  async #drainEntry(): Promise<void> {
    const { admin } = this.admin
    const others = this.nodes.slice(1).map(({ nodeId }) => nodeId)
    if (this.entry.settings.audit === 'off') {
      await admin.cluster.drainNode(this.entry.nodeId)
      return
    }
    const replicas = async (): Promise<unknown> => (await admin.describeTopic(AUDIT_TOPIC)).partitions[0]?.replicas
    const drain = async (): Promise<void> => {
      await admin.cluster.reassign(AUDIT_TOPIC, 0, others)
      await admin.cluster.drainNode(this.entry.nodeId)
    }
    await eventually(async () => expect(await replicas()).toBeDefined())
    // Retry, because the controller raises internal topics to three replicas again while it is still reassigning partitions to new nodes.
    await eventually(drain)
    await eventually(async () => expect(await replicas()).toEqual(others))
  }
}

/** Retries `attempt` until it succeeds. Unlike `expect.poll`, it also works in `beforeAll`. */
export function eventually(attempt: () => Promise<void>): Promise<void> {
  return vi.waitFor(attempt, { interval: 20, timeout: 50_000 })
}

function remove<Item>(list: Item[], items: readonly Item[]): void {
  list.splice(0, list.length, ...list.filter((item) => !items.includes(item)))
}

export interface Topology {
  readonly name: string
  readonly isSecured: boolean
  readonly deploy: (options?: DeployOptions) => Promise<Deployment>
}

/** Starts one deployment for the tests of a `describe` block. */
export function shareCluster(deploy: Topology['deploy'], options: DeployOptions = {}): () => Deployment {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ ...options, shared: true })
    return () => cluster.close()
  })
  return () => cluster
}

export const OPEN_NODE: Topology = { name: 'one open node', isSecured: false, deploy: (options) => Deployment.open(options) }

export const SECURED_CLUSTER: Topology = {
  name: 'three secured nodes',
  isSecured: true,
  deploy: (options) => Deployment.secured(options),
}

export const TOPOLOGIES: readonly Topology[] = [OPEN_NODE, SECURED_CLUSTER]
