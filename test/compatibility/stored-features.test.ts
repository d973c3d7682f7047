/** The users, ACLs, queues, timers and webhooks that a released version stored work in this version. `features.ts` describes the data. */
import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { defaultNodeConfig } from '../../broker/config/config.ts'
import type { AuthOptions, Tidemark } from '../../client/index.ts'
import { freePort } from '../support/node-process.ts'
import { valuesIn } from '../faults/support.ts'
import { ADMIN, APP, DELETED_USER, describeFeatures, type FeatureContents, HOUR_MS, post, QUEUE, writeSecrets } from './features.ts'
import { client, outOfSync, start, stopAll, type Stored, unpack } from './stored-nodes.ts'
import { isSignedWith, startReceiver } from './webhook-receiver.ts'

const versions = readdirSync(import.meta.dirname).filter((name) => existsSync(join(import.meta.dirname, name, 'features-one-node.tar.gz')))

interface Cluster {
  readonly addresses: readonly string[]
  readonly root: Tidemark
  readonly app: Tidemark
}

async function startCluster(stored: Stored<FeatureContents>, nodeCount: number): Promise<Cluster> {
  const ports = await Promise.all(Array.from({ length: nodeCount }, () => freePort()))
  const voters = ports.map((port, index) => ({ nodeId: index + 1, host: '127.0.0.1', port }))
  const auth = { ...defaultNodeConfig().auth, mode: 'required', ...(await writeSecrets(stored.directory)) } as const
  await Promise.all(
    voters.map(({ nodeId, host, port }) => start(stored, nodeId, { voters, listen: [{ host, port }], auth, pushAllow: ['127.0.0.1'] })),
  )
  const addresses = ports.map((port) => `127.0.0.1:${port}`)
  const root = await client(addresses, { auth: ADMIN })
  await expect.poll(() => outOfSync(root)).toEqual([])
  return { addresses, root, app: await client(addresses, { auth: APP }) }
}

/** `ok`, or the error code of a request with these credentials. */
function authenticate({ addresses }: Cluster, auth: AuthOptions): Promise<unknown> {
  return client(addresses, { auth })
    .then((tm) => tm.admin.describeTopic(QUEUE.topic))
    .then(
      () => 'ok',
      (error: { code: unknown }) => error.code,
    )
}

/** Acknowledges the next `count` jobs. Returns their values with the attempt. */
async function finishJobs({ app }: Cluster, count: number): Promise<string[]> {
  const finished: string[] = []
  for await (const job of app.queue(QUEUE.topic, { group: QUEUE.group }).receive()) {
    await job.ack()
    if (finished.push(`${String(job.value)} ${job.attempt}`) === count) break
  }
  return finished.sort()
}

async function expectAccess(cluster: Cluster, { tokens }: FeatureContents): Promise<void> {
  const credentials = [{ token: tokens.permanent }, { token: tokens.expiring }, { token: tokens.revoked }, DELETED_USER]
  expect(await Promise.all(credentials.map((auth) => authenticate(cluster, auth)))).toEqual([
    'ok',
    'ok',
    'UNAUTHENTICATED',
    'UNAUTHENTICATED',
  ])
  for (const topic of ['app.denied', 'other'])
    await expect(cluster.app.producer().send(topic, { value: 'x' })).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
}

async function expectQueueResumes(cluster: Cluster, { tokens, receipt }: FeatureContents): Promise<void> {
  const { app, addresses } = cluster
  expect(await finishJobs(cluster, 2)).toEqual(['abandoned 2', 'waiting 1'])
  const unfinished = await app.admin.queues.peek(QUEUE, 0)
  expect(unfinished.map(({ value, state, attempts }) => `${String(value)} ${state} ${attempts}`)).toEqual([
    'retrying delayed 1',
    'leased leased 1',
  ])
  await post(addresses.at(-1) as string, tokens.permanent, `/queues/${QUEUE.topic}/ack`, { receipt })
  await post(addresses[0] as string, tokens.permanent, `/queues/${QUEUE.topic}/receive`, { group: 'app.paused' }).then((body) =>
    expect(body).toMatchObject({ jobs: [] }),
  )
  expect(await app.admin.queues.deadLetters.redrive(QUEUE)).toMatchObject({ count: 1 })
  expect(await finishJobs(cluster, 1)).toEqual(['rejected 1'])
}

/** The stored URLs have a port of the machine that made the fixture, so the webhooks are pointed at a new receiver first. */
async function expectWebhooksDeliver({ app }: Cluster, { secrets }: FeatureContents): Promise<void> {
  using receiver = await startReceiver()
  const { push, queues } = app.admin
  for (const name of ['app.active', 'app.backlog']) await push.update(name, { url: `${receiver.url}/${name}` })
  await push.resume('app.backlog')
  await app.producer().send('app.events', { key: 'filtered', value: 'filtered' })
  const { offset } = await app.producer().send('app.events', { key: 'wanted', value: 'new' })
  await expect
    .poll(async () => (await queues.describe({ topic: 'app.events' })).map(({ startOffset }) => startOffset))
    .toEqual([offset + 1n, offset + 1n])
  const sentTo = (name: string, ...keys: string[]): string[] => {
    const requests = receiver.requests.filter(({ path }) => path === `/${name}`)
    for (const request of requests) expect(keys.filter((key) => !isSignedWith(key, request))).toEqual([])
    return [...new Set(requests.map(({ body }) => body))]
  }
  expect(sentTo('app.active', secrets.active, secrets.rotated)).toEqual(['new'])
  expect(sentTo('app.backlog', secrets.paused)).toEqual(['delivered to one', 'new'])
}

async function expectTimersFire(cluster: Cluster, { tokens }: FeatureContents): Promise<void> {
  const { app } = cluster
  await expect.poll(() => valuesIn(app, 'app.delayed')).toEqual(['delivered before', 'in an hour'])
  await expect.poll(() => valuesIn(app, 'app.scheduled')).toEqual(['daily'])
  expect(await finishJobs(cluster, 1)).toEqual(['retrying 2'])
  expect(await app.admin.queues.describe(QUEUE)).toMatchObject([{ ready: 0, delayed: 0, leased: 0, dead: 0 }])
  expect(await authenticate(cluster, { token: tokens.expiring })).toBe('UNAUTHENTICATED')
}

describe.each(versions)('features stored by %s', (version) => {
  it.each([
    ['features-one-node', 1],
    ['features-three-nodes', 3],
  ])('work from %s, a minute later and two hours later', async (name, nodeCount) => {
    const stored = await unpack<FeatureContents>(version, name)
    const { contents } = stored
    const cluster = await startCluster(stored, nodeCount)
    expect(await describeFeatures(cluster.root)).toMatchObject(contents.described)
    await expectAccess(cluster, contents)
    await expectQueueResumes(cluster, contents)
    await expectWebhooksDeliver(cluster, contents)
    expect(await valuesIn(cluster.app, 'app.delayed')).toEqual(['delivered before'])
    expect(await valuesIn(cluster.app, 'app.scheduled')).toEqual([])

    await stopAll()
    vi.setSystemTime(stored.storedAtMs + 2 * HOUR_MS)
    await expectTimersFire(await startCluster(stored, nodeCount), contents)
  })
})
