/** The same situations for routes, webhooks and schedules, on three secured nodes. Each table states the intended differences. */
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { Broker } from '../../../broker/broker.ts'
import { Bucket, TIERED, untilTiered } from '../archive/archive-support.ts'
import { send } from '../routes/route-support.ts'
import { type Deployment, SECURED_CLUSTER, type User } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { type Feature, LARGE, metricOf, ROUTE, SCHEDULE, type Scene, WEBHOOK, warningsAbout } from './features.ts'

const FAST = { interval: 20 }

let cluster: Deployment
/** A user who may describe the cluster, but no topic or group. */
let monitor: User
beforeAll(async () => {
  cluster = await SECURED_CLUSTER.deploy({ shared: true, settings: ALLOW_RECEIVERS })
  await cluster.createTopic('elsewhere', { partitions: 1 })
  monitor = await cluster.createUser('monitor', [{ operation: 'describe', cluster: true }])
  return () => cluster.close()
})

/** Creates the topics of a resource, and an owner who has the resource's name. Deletes the resource after the test. */
async function setUp(feature: Feature, situation: string, configs: Record<string, string> = {}) {
  const name = `${situation}-${feature.kind}`
  const scene: Scene = { cluster, name, source: `${name}-in`, target: `${name}-out`, receiver: await Receiver.start() }
  for (const topic of [scene.source, scene.target]) await cluster.createTopic(topic, { partitions: 1, configs })
  const { token } = await cluster.createUser(name, [
    { operation: 'read', group: name },
    { operation: 'read', topic: scene.source },
    { operation: 'write', topic: scene.target },
  ])
  onTestFinished(async () => {
    await Promise.allSettled([feature.admin(cluster.tm).delete(name)])
  })
  return { ...scene, owner: await cluster.connect({ auth: { token } }) }
}

const outcomeOf = (call: Promise<unknown>): Promise<string> => call.then(() => 'accepted', String)

describe('the name is in use', () => {
  // A route and a webhook keep their position under the name of a group. A schedule has no position, and a namespace of its own.
  it.each([
    { ...ROUTE, other: WEBHOOK, isRefused: true },
    { ...WEBHOOK, other: ROUTE, isRefused: true },
    { ...SCHEDULE, other: ROUTE, isRefused: false },
  ])('$kind', async ({ other, isRefused, ...feature }) => {
    const scene = await setUp(feature, 'named')
    const { tm } = cluster
    const { name, source } = scene
    await send(tm, source, 'job')
    await tm.admin.groups.resetOffsets(`${name}-readers`, 'earliest', { topics: [{ topic: source }] })
    for await (const job of tm.queue(source, { group: `${name}-workers`, start: 'earliest' }).receive({ max: 1 })) {
      await job.ack()
      break
    }
    await other.create(tm, { ...scene, name: `${name}-sibling` })
    for (const [suffix, user] of Object.entries({ readers: 'consumer group', workers: 'queue', sibling: other.kind })) {
      const outcome = await outcomeOf(feature.create(tm, { ...scene, name: `${name}-${suffix}` }))
      expect(outcome).toContain(isRefused ? `cannot create ${feature.kind} ${name}-${suffix}: a ${user} has this name` : 'accepted')
    }
    await other.admin(tm).delete(`${name}-sibling`)
    // The resource itself does not count, whether it exists or was deleted.
    for (let times = 0; times < 2; times++) await feature.create(tm, scene)
    await feature.admin(tm).delete(name)
    await feature.create(tm, scene)
  })
})

describe('the owner is deleted', () => {
  // The records of a route and a webhook wait in their source. The schedule's run is dropped, because `offer` changes its times.
  it.each([
    { ...ROUTE, code: 'ROUTE_BLOCKED', afterwards: ['first', 'second'], redirection: 'cannot be changed' },
    { ...WEBHOOK, code: 'WEBHOOK_BLOCKED', afterwards: ['first', 'second'], redirection: '--take-ownership' },
    { ...SCHEDULE, code: 'SCHEDULE_BLOCKED', afterwards: ['second'], redirection: 'schedule adopt' },
  ])('$kind', async ({ code, afterwards, redirection, ...feature }) => {
    const scene = await setUp(feature, 'orphaned')
    const { name, owner } = scene
    const { admin } = cluster
    const metric = (): Promise<number> => metricOf(cluster, `${feature.metric}"${name}"`)
    await feature.create(owner, scene)
    await admin.admin.users.delete(name)
    await cluster.untilInSync()
    await feature.offer(scene, 'first')

    await feature.tune(admin, scene)
    await feature.admin(admin).pause(name)
    await expect.poll(() => warningsAbout(cluster, name), FAST).toEqual([])
    await feature.admin(admin).resume(name)
    expect(await outcomeOf(feature.redirect(admin, scene))).toContain(redirection)
    expect(await feature.describe(scene)).toMatchObject({
      owner: expect.stringContaining(`User:${name}`),
      error: expect.stringContaining(`owner User:${name} was deleted`),
    })
    await expect.poll(() => warningsAbout(cluster, name), FAST).toEqual([expect.stringMatching(`^${code}: .* was deleted`)])
    expect(await warningsAbout(cluster, name, monitor)).toEqual([])
    expect(await metric()).toBe(1)
    expect(await feature.delivered(scene)).toEqual([])

    await feature.takeOwnership(cluster.tm, scene)
    await feature.offer(scene, 'second')
    await expect.poll(() => feature.delivered(scene), FAST).toEqual(afterwards)
    await expect.poll(() => warningsAbout(cluster, name), FAST).toEqual([])
    expect(await metric()).toBe(0)
  })
})

describe('the owner loses a permission, or a topic is deleted', () => {
  it.each([
    { ...ROUTE, code: 'ROUTE_BLOCKED', side: 'target' as const },
    { ...WEBHOOK, code: 'WEBHOOK_BLOCKED', side: 'source' as const },
    { ...SCHEDULE, code: 'SCHEDULE_BLOCKED', side: 'target' as const },
  ])('$kind', async ({ code, side, ...feature }) => {
    const scene = await setUp(feature, 'denied')
    const { name, owner, [side]: topic } = scene
    const { admin } = cluster.admin
    const warnings = () => expect.poll(() => warningsAbout(cluster, name), FAST)
    await feature.create(owner, scene)
    await admin.rules.remove([{ user: name, resource: { topic } }])
    await warnings().toEqual([expect.stringMatching(`^${code}: .* owner User:${name} .*${topic}`)])
    await admin.rules.add([{ user: name, operation: 'all', topic }])
    await warnings().toEqual([])
    await admin.deleteTopic(topic)
    await warnings().toEqual([expect.stringMatching(`^${code}: .* ${topic} does not exist`)])
    expect(await metricOf(cluster, `${feature.metric}"${name}"`)).toBe(1)
    await cluster.createTopic(topic, { partitions: 1 })
    await warnings().toEqual([])
  })
})

describe('another user makes a change', () => {
  // Records never go to a destination that one user chose with the permissions of another. The target of a route cannot be changed.
  it.each([
    { ...ROUTE, redirection: 'cannot be changed', thenOwner: 'User:changed-route' },
    { ...WEBHOOK, redirection: 'accepted', thenOwner: 'User:app' },
    { ...SCHEDULE, redirection: 'accepted', thenOwner: 'User:app' },
  ])('$kind', async ({ redirection, thenOwner, ...feature }) => {
    const scene = await setUp(feature, 'changed')
    const { name, owner } = scene
    const { tm } = cluster
    await feature.create(owner, scene)
    await feature.create(tm, scene)
    await feature.tune(tm, scene)
    await feature.admin(tm).pause(name)
    await feature.admin(tm).resume(name)
    expect(await feature.describe(scene)).toMatchObject({ owner: `User:${name}` })

    const stranger = await cluster.connect({ auth: { token: monitor.token } })
    expect(await outcomeOf(feature.takeOwnership(stranger, scene))).toContain('User:monitor may not')
    expect(await outcomeOf(feature.redirect(tm, scene))).toContain(redirection)
    expect(await feature.describe(scene)).toMatchObject({ owner: thenOwner })
  })
})

describe('the destination refuses one record', () => {
  // A route keeps the order of a partition, so it stops. A webhook dead-letters the record. A schedule's run is retried as a delayed record.
  it.each([
    { ...ROUTE, code: 'ROUTE_BLOCKED', arrivals: [], metric: `${ROUTE.metric}"refused-route"` },
    { ...WEBHOOK, code: undefined, arrivals: ['small'], metric: 'tidemark_dead_letters_total{topic="refused-webhook-in.' },
    { ...SCHEDULE, code: 'DELAYED_RECORDS_BLOCKED', arrivals: ['small'], metric: 'tidemark_delayed_blocked{topic="refused-schedule-out"' },
  ])('$kind', async ({ code, arrivals, ...feature }) => {
    const scene = await setUp(feature, 'refused')
    const { name, owner } = scene
    await feature.create(owner, scene, LARGE)
    await feature.refuseLarge(scene)
    await cluster.untilInSync()
    for (const value of [LARGE, 'small']) await feature.offer(scene, value)
    await expect.poll(() => metricOf(cluster, feature.metric), FAST).toBe(1)
    await expect.poll(() => feature.delivered(scene), FAST).toEqual(arrivals)
    expect(await warningsAbout(cluster, name)).toEqual(code === undefined ? [] : [expect.stringMatching(`^${code}: .* bytes`)])
    expect(await warningsAbout(cluster, name, monitor)).toEqual([])
  })
})

/** Writes a record that is then only in the archive. Returns a function that counts the log read permits in use on its leader. */
async function archiveRecord(topic: string, value: string): Promise<() => number> {
  onTestFinished(() => void vi.restoreAllMocks())
  const serving = vi.spyOn(Broker.prototype, 'checkServing')
  await send(cluster.tm, topic, value)
  await untilTiered(cluster, topic)
  const { nodeId } = await cluster.leaderOf(topic)
  const leader = (serving.mock.contexts as Broker[]).find(({ config, view }) => config.nodeId === nodeId && view.image.topics.has(topic))
  const { logReads } = (leader as Broker).readMemory
  const [acquire, release] = [vi.spyOn(logReads, 'acquire'), vi.spyOn(logReads, 'release')]
  return () => acquire.mock.calls.length - release.mock.calls.length
}

describe('the object store stalls', () => {
  const bucket = new Bucket()
  beforeAll(async () => {
    const plain = cluster
    cluster = await SECURED_CLUSTER.deploy(bucket.options({}, { shared: true, settings: ALLOW_RECEIVERS }))
    return () => cluster.close().finally(() => (cluster = plain))
  })

  // A route and a webhook wait for archived records, without a permit that other readers need. A schedule does not read the archive.
  it.each([
    { ...ROUTE, meanwhile: [], afterwards: ['archived', 'first'] },
    { ...WEBHOOK, meanwhile: [], afterwards: ['archived', 'first'] },
    { ...SCHEDULE, meanwhile: ['first'], afterwards: ['first'] },
  ])('$kind', async ({ meanwhile, afterwards, ...feature }) => {
    const scene = await setUp(feature, 'stalled', TIERED)
    const heldPermits = await archiveRecord(scene.source, 'archived')
    const [stalled, released] = [Promise.withResolvers<number>(), Promise.withResolvers<void>()]
    const resume = (): void => {
      bucket.resume()
      released.resolve()
    }
    onTestFinished(resume)
    bucket.before = (operation) => {
      if (operation === 'get') stalled.resolve(heldPermits())
      return released.promise
    }
    await feature.create(scene.owner, scene)
    if (meanwhile.length === 0) expect(await stalled.promise).toBe(0)
    await feature.offer(scene, 'first')
    await expect.poll(() => feature.delivered(scene), FAST).toEqual(meanwhile)
    resume()
    await expect.poll(() => feature.delivered(scene), FAST).toEqual(afterwards)
  })
})
