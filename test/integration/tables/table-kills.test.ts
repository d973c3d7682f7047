/** Three node processes with TLS and authentication are killed in turn while several tables write. Every table must equal the log. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { connect, type Table, type Tidemark, topic } from '../../../client/index.ts'
import type { ClusterProcess } from '../../support/cluster-process.ts'
import { between, type Chance, chanceOf } from '../../support/random.ts'
import { ADMIN, authority, startSecuredCluster } from '../../support/secured-cluster.ts'

const SEED = Number(process.env['SEED'] ?? 1)
const WRITERS = 3
const Flags = topic('flags', { key: 'string', value: 'string' })

/** Starts the cluster, and returns a function that connects with only the permissions `read` and `write`. */
async function startCluster(): Promise<{ cluster: ClusterProcess; admin: Tidemark; connectApp(): Promise<Tidemark> }> {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-table-kills-'))
  const cluster = await startSecuredCluster(directory, { tlsMode: 'optional', environment: { TIDEMARK_COMPACTION_CHECK: '200ms' } })
  const clients: Tidemark[] = []
  onTestFinished(async () => {
    await Promise.allSettled(clients.map((client) => client.close()))
    await cluster.stop('SIGKILL')
    await rm(directory, { recursive: true, force: true })
  })
  const open = async (auth: typeof ADMIN | { token: string }): Promise<Tidemark> => {
    const client = await connect(cluster.addresses, { auth, tls: { ca: authority.cert }, requestTimeout: '2m' })
    clients.push(client)
    return client
  }
  const admin = await open(ADMIN)
  await admin.admin.rules.add((['read', 'write'] as const).map((operation) => ({ user: 'app', operation, topic: Flags.name })))
  const token = await admin.admin.users.createToken('app', 'test')
  return { cluster, admin, connectApp: () => open({ token }) }
}

/** Sets and deletes shared keys, and keys of its own whose values it can predict. */
class Writer {
  readonly table: Table<string, string>
  /** The contents according to the table's change events. */
  readonly mirror = new Map<string, string>()
  readonly ownValues = new Map<string, string | undefined>()
  readonly problems: unknown[] = []
  writeCount = 0

  constructor(table: Table<string, string>) {
    this.table = table
    table.on('error', (error) => this.problems.push(error))
    table.on('change', ({ key, value, previous }) => {
      if (previous !== this.mirror.get(key)) this.problems.push(`${key} was ${this.mirror.get(key)}, but the event has ${previous}`)
      if (value === undefined) this.mirror.delete(key)
      else this.mirror.set(key, value)
    })
  }

  async run(name: string, chance: Chance, stop: AbortSignal): Promise<void> {
    while (!stop.aborted) {
      const isOwn = chance() < 0.5
      const key = `${isOwn ? name : 'shared'}-${between(chance, 0, 15)}`
      const value = chance() < 0.3 ? undefined : `${name} ${this.writeCount} `.padEnd(2000, '.')
      await (value === undefined ? this.table.delete(key) : this.table.set(key, value))
      if (isOwn) this.ownValues.set(key, value)
      if (isOwn && this.table.get(key) !== value) this.problems.push(`the write of ${key} was not read back`)
      this.writeCount++
    }
  }
}

it(`every table equals the log after nodes were killed during writes (SEED=${SEED})`, async () => {
  const { cluster, admin, connectApp } = await startCluster()
  const configs = { 'cleanup.policy': 'compact', 'segment.bytes': '64KiB', 'min.cleanable.dirty.ratio': '0.1' }
  await admin.admin.createTopic(Flags, { partitions: 3, replicas: 3, configs })
  const writers = await Promise.all(Array.from({ length: WRITERS }, async () => new Writer(await (await connectApp()).table(Flags))))
  const stop = new AbortController()
  onTestFinished(() => stop.abort())
  const writing = Promise.all(writers.map((writer, at) => writer.run(`w${at}`, chanceOf(SEED * WRITERS + at), stop.signal)))
  const progress = (): Promise<unknown> => {
    const targets = writers.map(({ writeCount }) => writeCount + 40)
    const isReached = (): boolean => writers.every(({ writeCount }, at) => writeCount >= (targets[at] as number))
    return Promise.race([writing, vi.waitUntil(isReached, { timeout: 150_000 })])
  }
  const describe = async () => (await admin.admin.describeTopic(Flags)).partitions
  const killLeaderOf = async (partition: number) => {
    await progress()
    const node = cluster.nodes[((await describe())[partition]?.leader ?? 1) - 1]
    await node?.stop('SIGKILL')
    return node
  }

  await (await killLeaderOf(0))?.start()
  await expect.poll(async () => (await describe()).map(({ isr }) => isr.length)).toEqual([3, 3, 3])
  await killLeaderOf(1)
  const late = await (await connectApp()).table(Flags)
  await progress()
  stop.abort()
  await writing

  const log = new Map<string, string>()
  for await (const { key, value } of admin.consumer(Flags, { start: 'earliest', end: 'now' }))
    if (value === null) log.delete(key as string)
    else log.set(key as string, value)
  expect(log.size).toBeGreaterThan(10)
  for (const table of [late, ...writers.map((writer) => writer.table)])
    await expect.poll(() => [table.isCurrent, new Map(table)]).toEqual([true, log])
  for (const { mirror, ownValues, problems } of writers) {
    expect([problems, mirror]).toEqual([[], log])
    for (const [key, value] of ownValues) expect(log.get(key)).toBe(value)
  }
})
