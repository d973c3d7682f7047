/** The fixture of the backlog tests. */
import { beforeAll, expect } from 'vitest'
import type { PartitionBacklog } from '../../../client/index.ts'
import { type Deployment, eventually, type Topology } from '../topologies.ts'

export const FULL = { code: 'BACKLOG_FULL', outcome: 'failed' }

export const numbers = (count: number): string[] => Array.from({ length: count }, (_, at) => `${at}`)

export const records = (count: number, partition = 0) => numbers(count).map((value) => ({ value, partition }))

/** A topic with a backlog limit. Its queue has the group `g`. */
export class Limited {
  readonly cluster: Deployment
  readonly name: string

  constructor(cluster: Deployment, name: string) {
    this.cluster = cluster
    this.name = name
  }

  /** Creates the topic with two partitions, and writes `count` records to the first. */
  static async create(cluster: Deployment, name: string, limit: number, count = limit): Promise<Limited> {
    await cluster.createTopic(name, { partitions: 2, configs: { 'backlog.max.records': `${limit}` } })
    await cluster.untilInSync()
    await cluster.tm.producer().send(name, records(count))
    await cluster.tm.admin.backlog(name)
    return new Limited(cluster, name)
  }

  async set(set: Record<string, string>): Promise<void> {
    await this.cluster.tm.admin.alterConfigs(this.name, { set })
    await this.cluster.untilInSync()
  }

  async backlog(): Promise<PartitionBacklog | undefined> {
    return (await this.cluster.tm.admin.backlog(this.name))[0]
  }

  untilBacklog(count: number): Promise<void> {
    return eventually(async () => expect((await this.backlog())?.records).toBe(count))
  }

  /** Writes one record to the first partition over HTTP, which does not wait for room. */
  post(): Promise<Response> {
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"value":"posted","partition":0}' }
    return this.cluster.fetch(`/topics/${this.name}/records`, init)
  }

  /** Returns the values of the jobs. */
  async finish(count: number, group = 'g', outcome: 'ack' | 'reject' = 'ack'): Promise<string[]> {
    const values: string[] = []
    for await (const job of this.cluster.tm.queue(this.name, { group, start: 'earliest' }).receive({ max: 1 })) {
      await job[outcome]()
      if (values.push(String(job.value)) === count) break
    }
    return values
  }

  async values(partition = 0): Promise<string[]> {
    const all = await Array.fromAsync(this.cluster.tm.consumer(this.name, { start: 'earliest', end: 'now' }))
    return all.filter((one) => one.partition === partition).map(({ value }) => String(value))
  }

  async fromLeader(path: string, headers = this.cluster.user?.headers): Promise<string> {
    return (await fetch(this.cluster.url(path, await this.cluster.leaderOf(this.name)), { headers: { ...headers } })).text()
  }

  /** Resolves when the leader refuses another batch. */
  async untilRefused(): Promise<void> {
    const count = async () => Number(/^tidemark_backlog_refused_total (\d+)/m.exec(await this.fromLeader('/metrics'))?.[1])
    const before = await count()
    await eventually(async () => expect(await count()).toBeGreaterThan(before))
  }
}

/** Shares one deployment among the tests of a suite. Returns a function that creates a topic in it. */
export function useLimited(deploy: Topology['deploy']): (name: string, limit: number, count?: number) => Promise<Limited> {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })
  return (...options) => Limited.create(cluster, ...options)
}
