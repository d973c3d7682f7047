/** The subcommands of `tidemark cluster`, against three real nodes. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { connect } from '../../client/index.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import { type Finished, NO_CONTEXTS, runCli } from './support.ts'

let directory: string
let cluster: ClusterProcess
let bootstrap: readonly string[]

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'tidemark-cli-cluster-'))
  cluster = await ClusterProcess.start(directory, 3, { TIDEMARK_SESSION_TIMEOUT: '5s', TIDEMARK_HEARTBEAT_INTERVAL: '500ms' })
  bootstrap = ['--bootstrap', cluster.addresses.join(',')]
  await tidemark('topic', 'create', 'orders', '--partitions', '3', ...bootstrap)
}, 180_000)

afterAll(async () => {
  await cluster?.stop('SIGKILL')
  rmSync(directory, { recursive: true, force: true })
})

function tidemark(...args: readonly string[]): Promise<Finished> {
  return runCli(args, { env: NO_CONTEXTS })
}

async function rows(...command: readonly string[]): Promise<Record<string, unknown>[]> {
  const { stdout, stderr, code } = await tidemark(...command, '-o', 'json', ...bootstrap)
  expect(code, stderr).toBe(0)
  return JSON.parse(stdout) as Record<string, unknown>[]
}

describe('tidemark cluster', () => {
  it('nodes: shows the leader and replica counts of each node', async () => {
    const nodes = await rows('cluster', 'nodes')
    expect(nodes.map(({ node, alive, state, leads, replicas, inSync }) => ({ node, alive, state, leads, replicas, inSync }))).toEqual(
      [1, 2, 3].map((node) => ({ node, alive: true, state: 'alive', leads: 1, replicas: 3, inSync: 3 })),
    )
    expect(nodes.filter(({ controller }) => controller === true)).toHaveLength(1)
    expect((await tidemark('cluster', 'nodes', ...bootstrap)).stdout).toMatch(/^node .* leaders +replicas +in sync /)
  })

  it('leaders: shows the leader of each partition', async () => {
    const leaders = await rows('cluster', 'leaders')
    expect(leaders.map(({ topic, partition, preferred }) => [topic, partition, preferred])).toEqual(
      [0, 1, 2].map((partition) => ['orders', partition, true]),
    )
  })

  it('leaders elect: reports no errors when the preferred replicas already lead', async () => {
    const results = await rows('cluster', 'leaders', 'elect', '--topic', 'orders')
    expect(results.map(({ partition, error }) => [partition, error])).toEqual([0, 1, 2].map((partition) => [partition, '']))
  })

  it('quorum: shows the voters and their leader', async () => {
    const members = await rows('cluster', 'quorum')
    expect(members.map(({ role }) => role).sort((a, b) => String(a).localeCompare(String(b)))).toEqual(['leader', 'voter', 'voter'])
    expect(members.every(({ alive, directory: disk }) => alive === true && String(disk).length === 22)).toBe(true)
  })

  it('health: exits with status 10 and the reason while a node is down, and with 0 when it is back', async () => {
    expect((await tidemark('cluster', 'health', '--wait', '1m', ...bootstrap)).code).toBe(0)
    const victim = cluster.nodes[2]
    await victim?.stop('SIGKILL')
    const sick = await tidemark('cluster', 'health', ...bootstrap)
    expect(sick.code).toBe(10)
    expect(sick.stdout).toContain(`node 3 (${victim?.address}) does not respond`)
    await victim?.start()
    expect((await tidemark('cluster', 'health', '--wait', '1m', ...bootstrap)).code).toBe(0)
  })

  it('leaders elect: reports a partition without a live replica, which health lists first', async () => {
    await tidemark('topic', 'create', 'single', '--partitions', '3', '--replicas', '1', ...bootstrap)
    expect((await tidemark('cluster', 'leaders', 'elect', '--unclean', '--yes', ...bootstrap)).stderr).toContain('nothing to do')
    const victim = cluster.nodes[2]
    await victim?.stop('SIGKILL')
    await expect
      .poll(async () => (await tidemark('cluster', 'health', ...bootstrap)).stdout)
      .toMatch(/single-\d has no leader: start node 3.*replicas in sync/s)
    const { code, stderr } = await tidemark('cluster', 'leaders', 'elect', '--unclean', '--yes', ...bootstrap)
    expect([code, stderr]).toEqual([1, expect.stringMatching(/single-\d has no leader: start node 3; no replica is alive/)])
    await victim?.start()
    await tidemark('topic', 'delete', 'single', '--yes', ...bootstrap)
    expect((await tidemark('cluster', 'health', '--wait', '1m', ...bootstrap)).code).toBe(0)
  })

  it('offsets: queries every leader', async () => {
    const offsets = await rows('offsets', 'orders')
    expect(offsets.map(({ partition }) => partition)).toEqual([0, 1, 2])
  })

  it('raise-replicas: keeps a named topic, and does not raise one that has chosen its replicas', async () => {
    await rows('topic', 'create', 'chosen', '-r', '1')
    expect(await rows('cluster', 'raise-replicas', 'chosen', '--keep')).toEqual([{ topic: 'chosen' }])
    expect(await rows('cluster', 'raise-replicas')).toEqual([])
    await tidemark('topic', 'delete', 'chosen', '--yes', ...bootstrap)
  })

  it('--throttle: limits a reassignment, appears in the reassignment list, and rejects a rate of 0', async () => {
    const run = async (...words: string[]): Promise<string> => {
      const { code, stderr } = await tidemark('cluster', ...words, '--yes', ...bootstrap)
      return `${code} ${stderr}`
    }
    await using tm = await connect(cluster.addresses)
    await tm.admin.createTopic('slow', { partitions: 1, replicas: 1 })
    for (const value of ['a', 'b', 'c']) await tm.producer().send('slow', { value: value.repeat(10_000) })
    const other = ((await tm.admin.describeTopic('slow')).partitions[0]?.leader ?? 0) === 1 ? '2' : '1'
    expect(await run('reassign', 'move', 'slow', '0', other, '--throttle', '10/s')).toMatch(/^0 .*throttled to 10B\/s/)
    expect(await rows('cluster', 'reassign')).toMatchObject([{ topic: 'slow', adding: other, throttle: 10 }])
    expect(await run('drain', '3', '--throttle', '0')).toMatch(/^2 .*--throttle must be at least 1/)
    await run('reassign', 'move', 'slow', '0', other, '--throttle', 'off')
    await expect.poll(() => tm.admin.cluster.reassignments()).toEqual([])
    await tm.admin.deleteTopic('slow')
  })

  it('remove-node: refuses a live node, which stays a voter', async () => {
    const { code, stderr } = await tidemark('cluster', 'remove-node', '3', '--yes', ...bootstrap)
    expect([code, stderr]).toEqual([4, expect.stringMatching(/is alive; stop it first \[NODE_IN_USE\]/)])
    expect(await rows('cluster', 'quorum')).toHaveLength(3)
  })

  it('drain, remove-node and unclean elections require confirmation', async () => {
    for (const verb of [
      ['drain', '3'],
      ['remove-controller', '3'],
      ['remove-node', '3'],
      ['leaders', 'elect', '--unclean'],
    ]) {
      const { code, stderr } = await tidemark('cluster', ...verb, ...bootstrap)
      expect([code, stderr.includes('pass --yes')]).toEqual([2, true])
    }
  })

  it('removes nodes one at a time, and the last node keeps working alone', async () => {
    expect((await tidemark('topic', 'delete', 'orders', '--yes', ...bootstrap)).code).toBe(0)
    for (const node of ['3', '2']) {
      expect((await tidemark('cluster', 'drain', node, '--wait', '1m', '--yes', ...bootstrap)).code).toBe(0)
      const { code, stderr } = await tidemark('cluster', 'remove-controller', node, '--yes', ...bootstrap)
      expect([code, stderr]).toEqual([0, expect.stringContaining(`node ${node} was removed from the quorum`)])
      await cluster.nodes[Number(node) - 1]?.stop()
      expect((await tidemark('cluster', 'remove-node', node, '--yes', ...bootstrap)).code).toBe(0)
    }
    expect(await rows('cluster', 'nodes')).toMatchObject([{ node: 1, state: 'alive' }])
    expect((await tidemark('topic', 'create', 'alone', ...bootstrap)).code).toBe(0)
    const last = await tidemark('cluster', 'remove-controller', '1', '--yes', ...bootstrap)
    expect([last.code, last.stderr]).toEqual([2, expect.stringContaining('the last voter cannot leave')])
  })
})
