/** One interface to routes, webhooks and schedules, so that the same test can run against each. */
import { randomBytes } from 'node:crypto'
import { expect } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { send, valuesOf } from '../routes/route-support.ts'
import type { Deployment, User } from '../topologies.ts'
import type { Receiver } from '../webhooks/push-support.ts'

/** The surroundings of one resource. It reads the topic `source`, or writes to `target`, or both. */
export interface Scene {
  readonly cluster: Deployment
  readonly name: string
  readonly source: string
  readonly target: string
  readonly receiver: Receiver
}

export interface Feature {
  readonly kind: 'route' | 'webhook' | 'schedule'
  /** The series that is 1 while the resource is blocked, up to its first label. */
  readonly metric: string
  /** Creates the resource, which then delivers the existing records of the source. A schedule writes `value`. */
  create(tm: Tidemark, scene: Scene, value?: string): Promise<unknown>
  admin(tm: Tidemark): Record<'pause' | 'resume' | 'delete', (name: string) => Promise<unknown>>
  describe(scene: Scene): Promise<{ readonly owner: string | undefined; readonly error: string | undefined }>
  /** Makes every kind of change that leaves the destination and the content of the records as they are. */
  tune(tm: Tidemark, scene: Scene): Promise<unknown>
  /** Changes the destination. */
  redirect(tm: Tidemark, scene: Scene): Promise<unknown>
  takeOwnership(tm: Tidemark, scene: Scene): Promise<unknown>
  /** Makes the destination refuse `LARGE`. */
  refuseLarge(scene: Scene): Promise<unknown>
  /** Gives the resource one record to deliver. */
  offer(scene: Scene, value: string): Promise<unknown>
  delivered(scene: Scene): Promise<string[]>
}

/** Random, so that it is still large after a route has compressed it. */
export const LARGE = randomBytes(3750).toString('base64')

const produce = async ({ cluster, source }: Scene, value: string): Promise<void> => send(cluster.tm, source, value)
const limitTarget = ({ cluster, target }: Scene) => cluster.tm.admin.alterConfigs(target, { set: { 'max.message.bytes': '2KiB' } })
const targetValues = ({ cluster, target }: Scene): Promise<string[]> => valuesOf(cluster.tm, target)

export const ROUTE: Feature = {
  kind: 'route',
  metric: 'tidemark_route_blocked{route=',
  create: (tm, { name, source, target }) => tm.admin.routes.create(name, { from: source, to: target, start: 'earliest' }),
  admin: (tm) => tm.admin.routes,
  describe: ({ cluster, name }) => cluster.tm.admin.routes.describe(name),
  async tune(tm, { name, source, target }) {
    await tm.admin.routes.update(name, { filter: ['key=k*'] })
    await tm.admin.apply({ routes: { [name]: { from: source, to: target, filter: ['key=*'] } } })
  },
  redirect: (tm, { name, source }) => tm.admin.apply({ routes: { [name]: { from: source, to: 'elsewhere' } } }),
  takeOwnership: (tm, { name }) => tm.admin.routes.update(name, { takeOwnership: true }),
  refuseLarge: limitTarget,
  offer: produce,
  delivered: targetValues,
}

export const WEBHOOK: Feature = {
  kind: 'webhook',
  metric: 'tidemark_push_blocked{subscription=',
  create: (tm, { name, source, receiver }) =>
    tm.admin.push.create(name, { topic: source, url: receiver.url, start: 'earliest', attempts: 1 }),
  admin: (tm) => tm.admin.push,
  describe: ({ cluster, name }) => cluster.tm.admin.push.describe(name).then(({ owner, trouble }) => ({ owner, error: trouble })),
  async tune(tm, { name, source, receiver }) {
    await tm.admin.push.rotateSecret(name)
    await tm.admin.push.update(name, { url: receiver.url, filter: ['key=k*'], concurrency: 2 })
    await tm.admin.apply({ webhooks: { [name]: { topic: source, url: receiver.url, timeout: '20s' } } })
  },
  redirect: (tm, { name, source, receiver }) => tm.admin.apply({ webhooks: { [name]: { topic: source, url: `${receiver.url}/other` } } }),
  takeOwnership: (tm, { name }) => tm.admin.push.update(name, { takeOwnership: true }),
  async refuseLarge({ receiver }) {
    receiver.reply = ({ body }, response) => void response.writeHead(body === LARGE ? 413 : 200).end()
  },
  offer: produce,
  delivered: async ({ receiver }) => receiver.bodies.filter((body) => body !== LARGE),
}

const RARELY = '0 0 29 2 *'

async function scheduleOf({ cluster, name }: Scene) {
  const found = (await cluster.tm.admin.schedules.list()).find((schedule) => schedule.name === name)
  if (found === undefined) throw new Error(`no schedule named ${name}`)
  return found
}

export const SCHEDULE: Feature = {
  kind: 'schedule',
  metric: 'tidemark_schedule_blocked{schedule=',
  create: (tm, { name, target }, value = 'first') => tm.admin.schedules.create(name, { cron: RARELY, to: target, value }),
  admin: (tm) => tm.admin.schedules,
  describe: (scene) => scheduleOf(scene).then(({ owner, blocked }) => ({ owner, error: blocked })),
  tune: (tm, { name, target }) =>
    tm.admin.apply({ schedules: { [name]: { cron: RARELY, zone: 'Europe/Berlin', to: target, value: 'first' } } }),
  redirect: (tm, { name }) => tm.admin.apply({ schedules: { [name]: { cron: RARELY, to: 'elsewhere', value: 'first' } } }),
  takeOwnership: (tm, { name }) => tm.admin.schedules.adopt(name),
  refuseLarge: limitTarget,
  async offer(scene, value) {
    const { cluster, name, target } = scene
    const { admin } = cluster.tm
    await admin.apply({ schedules: { [name]: { cron: RARELY, to: target, value } } })
    if ((await scheduleOf(scene)).blocked === undefined) return admin.schedules.runNow(name)
    // `runNow` writes with the permissions of its caller, so let a real run become due instead.
    await admin.apply({ schedules: { [name]: { cron: '* * * * * *', to: target, value } } })
    const { next = 0 } = await scheduleOf(scene)
    await expect.poll(() => Date.now(), { interval: 50 }).toBeGreaterThan(next + 200)
    expect(await scheduleOf(scene)).toMatchObject({ next })
    return admin.apply({ schedules: { [name]: { cron: RARELY, to: target, value } } })
  },
  delivered: targetValues,
}

/** The pages at `path` of all running nodes. */
function pagesOf(cluster: Deployment, path: string, user: User | undefined): Promise<string[]> {
  const running = cluster.nodes.filter((node) => node.running !== undefined)
  return Promise.all(running.map(async (node) => (await fetch(cluster.url(path, node), { headers: { ...user?.headers } })).text()))
}

/** The distinct health warnings of all nodes that mention `name`, each as `CODE: message`. */
export async function warningsAbout(cluster: Deployment, name: string, user = cluster.user): Promise<string[]> {
  const pages = await pagesOf(cluster, '/healthz', user)
  const warnings = pages.flatMap((page) => (JSON.parse(page) as { warnings?: { code: string; message: string }[] }).warnings ?? [])
  return [...new Set(warnings.filter(({ message }) => message.includes(name)).map(({ code, message }) => `${code}: ${message}`))]
}

/** The highest value on any node of the series that start with `prefix`. -Infinity if there is none. */
export async function metricOf(cluster: Deployment, prefix: string): Promise<number> {
  const lines = (await pagesOf(cluster, '/metrics', cluster.user)).join('').split('\n')
  return Math.max(...lines.filter((line) => line.startsWith(prefix)).map((line) => Number(line.split(' ').at(-1))))
}
