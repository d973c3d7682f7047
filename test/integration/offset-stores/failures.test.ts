/** Members in their own processes are killed and stalled around their transactions, and a node is killed. Each record is applied once. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { connect, type Tidemark } from '../../../client/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { ADMIN, authority, startSecuredCluster } from '../../support/secured-cluster.ts'
import { appliedValues, CREATE_APPLIED, openDatabase } from './databases.ts'
import type { MemberOptions } from './member.ts'
import { POSTGRES_MISSING, type PostgresServer, startPostgres } from '../../support/postgres-server.ts'

interface Cluster extends Pick<MemberOptions, 'addresses' | 'security'> {
  readonly tm: Tidemark
  /** Kills the node that coordinates the group. */
  readonly killNode?: (group: string) => Promise<void>
}

let postgres: PostgresServer | undefined

beforeAll(async () => {
  postgres = await startPostgres()
  return () => postgres?.close()
})

async function oneNode(): Promise<Cluster> {
  const node = await startTidemark()
  onTestFinished(() => node.close())
  return { addresses: [node.address], security: {}, tm: await node.connect() }
}

async function threeSecuredNodes(directory: string): Promise<Cluster> {
  const cluster = await startSecuredCluster(directory, { environment: { TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1' } })
  onTestFinished(() => cluster.stop('SIGKILL'))
  const tls = { ca: authority.cert }
  const tm = await vi.waitFor(() => connect(cluster.addresses, { tls, auth: ADMIN }), { timeout: 120_000 })
  onTestFinished(() => tm.close())
  await expect.poll(async () => (await tm.admin.describeCluster()).nodes.filter(({ alive }) => alive).length).toBe(3)
  await tm.admin.rules.add([
    { user: 'app', operation: 'read', topic: 'events' },
    { user: 'app', operation: 'read', group: '*' },
  ])
  const token = await tm.admin.users.createToken('app', 'test')
  const killNode = async (group: string): Promise<void> => {
    const { coordinatorId } = await tm.admin.groups.describe(group)
    await cluster.nodes[coordinatorId - 1]?.stop('SIGKILL')
  }
  return { addresses: cluster.addresses, security: { tls, auth: { token } }, tm, killNode }
}

function startMember(options: MemberOptions): { signal(signal: NodeJS.Signals): void; nextLine(): Promise<unknown> } {
  const child = spawn(process.execPath, [join(import.meta.dirname, 'member.ts'), JSON.stringify(options)], {
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  const exited = once(child, 'exit')
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await exited
  })
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]()
  return { signal: (signal) => void child.kill(signal), nextLine: async () => (await lines.next()).value }
}

const TOPOLOGIES = [
  { name: 'one node', start: oneNode },
  { name: 'three secured nodes, one of which is killed', start: threeSecuredNodes },
]

it.for(TOPOLOGIES)('each record is applied once when members are killed and stalled: $name', async ({ start }, context) => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-offsets-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  const { tm, addresses, security, killNode } = await start(directory)
  await tm.admin.createTopic('events', { partitions: 3 })
  const sent: string[] = []
  const send = (): Promise<unknown> => {
    const records = Array.from({ length: 30 }, (_, n) => ({ value: `${sent.length + n}`, partition: n % 3 }))
    sent.push(...records.map(({ value }) => value))
    return tm.producer().send('events', records)
  }
  await send()

  // The faults of a group happen one after the other. On one node, the first member dies after its commit, and otherwise before it.
  const injectFaults = async (group: string, location: string, stalledAt: 'before' | 'inside') => {
    const database = openDatabase(location)
    onTestFinished(() => database.close())
    for (const sql of ['DROP TABLE IF EXISTS applied', CREATE_APPLIED]) await database.query(sql)
    const member = (fault: MemberOptions['fault']) => startMember({ addresses, security, group, database: location, fault })
    expect(await member({ signal: 'SIGKILL', at: killNode === undefined ? 'after' : 'inside' }).nextLine()).toBe('fault')
    const zombie = member({ signal: 'SIGSTOP', at: stalledAt })
    expect(await zombie.nextLine()).toBe('fault')
    const { offsets } = database
    const successor = tm.consumer('events', { group, start: 'earliest', delivery: 'effectively-once', offsets })
    const assigned = new Promise((resolve) => successor.on('assigned', resolve))
    const running = successor.run(async (message) => {
      await database.apply(message)
    })
    onTestFinished(() => successor.close())
    // Wait for the takeover, because a new coordinator would extend the zombie's session by a grace period.
    await Promise.race([assigned, running])
    const isComplete = async (): Promise<void> =>
      await expect.poll(() => appliedValues(database), { message: group }).toEqual(sent.toSorted())
    return { zombie, successor, running, isComplete }
  }
  // A process that stalls inside an SQLite transaction blocks all writers until it resumes, so only PostgreSQL can take over from one.
  const groups = await Promise.all([
    injectFaults('sqlite', join(directory, 'events.sqlite'), 'before'),
    ...(postgres === undefined ? [] : [injectFaults('postgres', postgres.url, killNode === undefined ? 'before' : 'inside')]),
  ])
  await Promise.all([killNode?.('sqlite'), send()])
  for (const { isComplete } of groups) await isComplete()

  // Each zombie is fenced, rejoins, and processes the remaining records alone.
  for (const { zombie, successor, running } of groups) {
    zombie.signal('SIGCONT')
    expect(await zombie.nextLine()).toBe('applied false')
    await successor.close()
    await running
  }
  await send()
  for (const { isComplete } of groups) await isComplete()
  if (postgres === undefined) context.skip(`only SQLite was tested: ${POSTGRES_MISSING}`)
})
