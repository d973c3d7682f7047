/** HTTP requests through a healthy node of an authenticated cluster, while the leader is killed or hangs. The nodes are processes. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../client/index.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { ADMIN, startSecuredCluster } from '../../support/secured-cluster.ts'
import { AS_ADMIN } from '../auth/auth-support.ts'
import type { Deployment } from '../topologies.ts'
import { Events, getPage, metricIn, openUpload, postJson, receive, valuesOf } from './support.ts'

async function startCluster(sessionTimeout = '4s') {
  const directory = await mkdtemp(join(tmpdir(), 'tidemark-forwarding-'))
  const environment = { TIDEMARK_SESSION_TIMEOUT: sessionTimeout, TIDEMARK_HEARTBEAT_INTERVAL: '200ms', TIDEMARK_ELECTION_TIMEOUT: '1s' }
  const cluster = await startSecuredCluster(directory, { tlsMode: 'off', environment })
  const tm = await connect(cluster.addresses, { auth: ADMIN })
  onTestFinished(async () => {
    await tm.close()
    await cluster.stop('SIGKILL')
    await rm(directory, { recursive: true, force: true })
  })
  const node = (nodeId: number | undefined): NodeProcess => cluster.nodes[(nodeId ?? 0) - 1] as NodeProcess
  return { tm, node, nodes: cluster.nodes }
}

function clientOf({ address }: NodeProcess): Pick<Deployment, 'fetch'> {
  return { fetch: (path, init) => fetch(`http://${address}${path}`, { ...init, headers: { ...AS_ADMIN, ...init?.headers } }) }
}

it('when the leader is killed, writes in flight are stored once or reported as indeterminate, and readers and workers continue', async () => {
  // The paused follower must stay in the ISR until the leader is killed. If it were the controller, it would be fenced sooner.
  const { tm, node } = await startCluster('6s')
  await tm.admin.createTopic('orders')
  const partition = async () => (await tm.admin.describeTopic('orders')).partitions[0]
  const [leaderId, ...others] = (await partition())?.replicas ?? []
  if (others[1] === (await tm.admin.cluster.describeQuorum()).leaderId) others.reverse()
  const [leader, entry, follower] = [leaderId, ...others].map(node) as [NodeProcess, NodeProcess, NodeProcess]
  const client = clientOf(entry)
  const path = '/topics/orders/records'
  await postJson(client, path, { records: [{ value: 'expires' }, { value: 'held' }] })
  const [expired] = (await receive(client, 'orders', { wait: '20s', lease: '2s' })).body.jobs
  const [held] = (await receive(client, 'orders', { wait: '20s', lease: '5m' })).body.jobs
  // If the killed node is also the queue's coordinator, its successor renews every lease that has not expired yet.
  await expect.poll(() => tm.admin.queues.describe({ topic: 'orders' })).toMatchObject([{ ready: 1, leased: 1 }])
  const events = await Events.open(client, path)
  const pending = async (): Promise<number> =>
    metricIn(await (await clientOf(leader).fetch('/metrics')).text(), 'tidemark_produce_records_total')
  const before = await pending()
  await expect.poll(async () => (await partition())?.isr).toHaveLength(3)

  // While a follower is paused, the leader appends but cannot acknowledge.
  follower.signal('SIGSTOP')
  const conditional = postJson(client, path, { value: 'a' }, { 'if-match': '2' })
  await expect.poll(pending, { interval: 10 }).toBeGreaterThan(before)
  const several = postJson(client, path, { records: [{ value: 'b' }, { value: 'c' }] })
  const upload = openUpload(client, 'orders')
  upload.send({ value: 'd' })
  await expect.poll(pending, { interval: 10 }).toBeGreaterThanOrEqual(before + 4)
  await leader.stop('SIGKILL')
  follower.signal('SIGCONT')

  // A conditional write cannot be retried.
  expect(await conditional).toMatchObject({ status: 503, body: { outcome: 'indeterminate' } })
  expect((await conditional).body).not.toHaveProperty('written')

  // The following requests start while the metadata still names the dead node as the leader. `repeated` retries one only if its error shows
  // that it had no effect.
  const repeated = async <Answer extends { status: number; body: object }>(request: () => Promise<Answer>): Promise<Answer> => {
    const answer = await request()
    return answer.status === 503 && !JSON.stringify(answer.body).includes('indeterminate') ? repeated(request) : answer
  }
  const [written, late, inTime] = await Promise.all([
    repeated(() => postJson(client, path, { value: 'later' })),
    repeated(() => postJson(client, '/queues/orders/ack', { receipt: expired?.receipt })),
    repeated(() => postJson(client, '/queues/orders/ack', { receipt: held?.receipt })),
  ])
  expect([written.status, late.status, inTime.status]).toEqual([200, 409, 200])
  upload.send({ value: 'e' })
  upload.end()
  expect(await upload.reply).toMatchObject({ status: 200, body: { written: 2 } })
  // The outcome is indeterminate only if the failover has outlasted the retries.
  const { status, body } = await several
  expect(status === 200 ? 'written' : body['outcome']).toMatch(/^(written|indeterminate)$/)
  const stored = valuesOf((await getPage(client, `${path}?from=2`)).body.records)
  expect(stored).toEqual(expect.arrayContaining([...(status === 200 ? ['b', 'c'] : []), 'd', 'e', 'later']))
  expect(new Set(stored).size).toBe(stored.length)
  await events.until(stored)
  await events.close()
})

it('a hung node does not delay the records and jobs of other leaders, and lease durations are not overstated', async () => {
  const { tm, node } = await startCluster()
  await tm.admin.createTopic('jobs', { partitions: 3 })
  const controller = (await tm.admin.cluster.describeQuorum()).leaderId
  const client = clientOf(node(controller))
  const groups = ['a', 'b', 'c', 'd', 'e', 'f']
  for (const group of groups) await receive(client, 'jobs', { group, wait: '100ms' })
  await postJson(client, '/topics/jobs/records', { records: [0, 1, 2].map((partition) => ({ partition, value: `${partition}` })) })
  node((controller % 3) + 1).signal('SIGSTOP')

  const page = getPage(client, '/topics/jobs/records?from=0:0,1:0,2:0')
  const received = await Promise.all(
    groups.map(async (group) => {
      const { jobs } = (await receive(client, 'jobs', { group, max: 3, lease: '3s', wait: '20s' })).body
      const expiryMs = Math.min(...jobs.map(({ leaseMs }) => performance.now() + leaseMs))
      const others = (await receive(client, 'jobs', { group, max: 3 })).body.jobs
      // The margin of one second allows for the time that the first response took to arrive.
      const isWithinLease = performance.now() < expiryMs - 1000
      if (isWithinLease) expect(valuesOf(others).filter((value) => valuesOf(jobs).includes(value))).toEqual([])
      return jobs
    }),
  )
  expect(received.flat().length).toBeGreaterThan(0)
  for (const { leaseMs } of received.flat()) expect(leaseMs).toSatisfy((ms: number) => ms > 0 && ms <= 3000)
  expect((await page).body.records.length).toBeGreaterThanOrEqual(2)
})
