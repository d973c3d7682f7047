/** Quorum recovery from the last controller after a majority is lost permanently, with real processes and disks. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { connect, type Tidemark } from '../../../client/index.ts'
import { freePort, NodeProcess } from '../../support/node-process.ts'
import { runCli } from '../../cli/support.ts'

const RECORDS = Array.from({ length: 100 }, (_, at) => `${at}`)

/** The timeout for a node to start. It is generous, because the machine may be busy. */
const START_MAX_MS = 120_000

let directory: string
let three: [NodeProcess, NodeProcess, NodeProcess]
const clients: Tidemark[] = []

const dataOf = (nodeId: number): string => join(directory, `node-${nodeId}`)

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'tidemark-lost-'))
  const ports = await Promise.all([1, 2, 3].map(() => freePort()))
  const voters = ports.map((port, at) => `${at + 1}@127.0.0.1:${port}`).join(',')
  const environment = {
    TIDEMARK_VOTERS: voters,
    TIDEMARK_SESSION_TIMEOUT: '2s',
    TIDEMARK_HEARTBEAT_INTERVAL: '200ms',
    TIDEMARK_LOG_LEVEL: 'warn',
  }
  const [one, two, last] = ports.map((port, at) => new NodeProcess(port, dataOf(at + 1), ['--node-id', `${at + 1}`], environment))
  three = [one, two, last] as typeof three
  await Promise.all(three.map(start))
}, START_MAX_MS)

afterAll(async () => {
  await Promise.all(clients.map((tm) => tm.close()))
  await Promise.all(three.map((node) => node.stop('SIGKILL')))
  rmSync(directory, { recursive: true, force: true })
})

function start(node: NodeProcess): Promise<void> {
  node.launch()
  return node.untilReady(START_MAX_MS)
}

async function client(node: NodeProcess): Promise<Tidemark> {
  const tm = await connect(node.address, { connectTimeout: START_MAX_MS, requestTimeout: START_MAX_MS })
  clients.push(tm)
  return tm
}

async function valuesIn(tm: Tidemark, topic: string): Promise<string[]> {
  const values: string[] = []
  for await (const { value } of tm.consumer(topic, { start: 'earliest', end: 'now' })) values.push(String(value))
  return values.sort((a, b) => Number(a) - Number(b))
}

async function send(tm: Tidemark, topic: string): Promise<void> {
  const producer = tm.producer()
  await Promise.all(RECORDS.map((value) => producer.send(topic, { key: value, value })))
  await producer.close()
}

const quorum = (...words: string[]) => runCli(['quorum', ...words])

it(
  'one controller of three recovers with all its data, and the others rejoin it instead of forming a second quorum',
  async () => {
    const [one, two, last] = three
    const before = await client(one)
    await before.admin.createTopic('orders', { partitions: 3 })
    await send(before, 'orders')

    await Promise.all([two.stop('SIGKILL'), last.stop('SIGKILL')])

    // Cases that the commands must refuse.
    expect(await quorum('inspect', '--data-dir', dataOf(1))).toMatchObject({ code: 1, stderr: expect.stringMatching(/DATA_DIR_LOCKED/) })
    await one.stop()
    two.launch()
    const recover = () => quorum('recover', '1', '--data-dir', dataOf(1))
    await expect.poll(async () => (await recover()).stderr, { timeout: START_MAX_MS }).toMatch(/controller 2 is reachable.*start this node/)
    await two.stop('SIGKILL')
    const misnamed = await quorum('recover', '2', '--data-dir', dataOf(1), '--yes')
    expect(misnamed).toMatchObject({ code: 2, stderr: expect.stringMatching(/belongs to node 1, not to node 2/) })
    mkdirSync(join(directory, 'empty'))
    const empty = await quorum('recover', '1', '--data-dir', join(directory, 'empty'), '--yes')
    expect(empty).toMatchObject({ code: 1, stderr: expect.stringMatching(/is not the data directory of a node/) })
    const unsure = await recover()
    expect(unsure).toMatchObject({
      code: 2,
      stderr: expect.stringMatching(/controllers 2, 3 will be removed from the quorum[^]*pass --yes/),
    })

    const seen = await quorum('inspect', '--data-dir', dataOf(1), '-o', 'json')
    expect(JSON.parse(seen.stdout)).toMatchObject({ node: 1, voters: '1, 2, 3', topics: 1, recoveries: 0 })
    expect(await quorum('recover', '1', '--data-dir', dataOf(1), '--yes')).toMatchObject({ code: 0 })

    await start(one)
    const tm = await client(one)
    await expect.poll(async () => (await tm.admin.describeTopic('orders')).partitions.map(({ leader }) => leader)).toEqual([1, 1, 1])
    // Lower `min.insync.replicas`, as the documented procedure does. The topic requires two in-sync replicas, and only one is left.
    await tm.admin.alterConfigs('orders', { set: { 'min.insync.replicas': '1' } })
    expect(await valuesIn(tm, 'orders')).toEqual(RECORDS)
    await tm.admin.createTopic('after', { partitions: 1, replicas: 1 })
    await send(tm, 'after')
    const health = async (): Promise<string> => (await fetch(`http://${one.address}/healthz`)).text()
    await expect.poll(health).toMatch(/NO_CLUSTER_TIME.*retention is suspended.*remove-node/s)

    // A lost controller returns with its old data. It is not part of the new quorum, and must not form a second quorum with the other lost
    // controller.
    last.launch()
    expect(await last.ended()).toBe(1)
    expect(last.stderr).toMatch(/QUORUM_REPLACED/)
    last.launch()
    expect(await last.ended()).toBe(1)
    expect(last.stderr).toMatch(/restart it with `join`/)

    // The other lost controller is replaced with an empty data directory.
    rmSync(dataOf(2), { recursive: true })
    for (const node of [last, two]) {
      const { TIDEMARK_VOTERS: _voters, ...rest } = node.environment
      node.environment = { ...rest, TIDEMARK_JOIN: one.address }
      await start(node)
    }
    const voters = async () => (await tm.admin.cluster.describeQuorum()).members.filter(({ voter }) => voter).map(({ nodeId }) => nodeId)
    await expect.poll(voters).toEqual([1, 2, 3])
    await expect.poll(async () => (await tm.admin.describeTopic('orders')).partitions.map(({ isr }) => isr.length)).toEqual([3, 3, 3])
    await expect.poll(health).not.toContain('NO_CLUSTER_TIME')
    await send(tm, 'orders')
    expect(await valuesIn(await client(two), 'orders')).toHaveLength(2 * RECORDS.length)
    expect(await valuesIn(await client(last), 'after')).toEqual(RECORDS)
  },
  5 * START_MAX_MS,
)
