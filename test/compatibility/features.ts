/**
 * The state that `make.ts` stores for users, ACLs, tokens, quotas, queues, dead letters, delayed records, schedules and webhooks. The clients
 * may be those of any version since version-1-extended. Everything that depends on time is due one hour after the fixture is stored.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { AuthOptions, Tidemark } from '../../client/index.ts'
import { startReceiver } from './webhook-receiver.ts'

export const ADMIN = { user: 'admin', password: 'password of the administrator' }
export const APP = { user: 'app', password: 'pässword of the application' }
export const DELETED_USER = { user: 'deleted', password: 'password of a deleted user' }
export const QUEUE = { topic: 'app.jobs', group: 'app.workers' }
export const HOUR_MS = 3_600_000

export interface FeatureContents {
  readonly tokens: { readonly permanent: string; readonly expiring: string; readonly revoked: string }
  /** The HTTP receipt of the job `leased`. */
  readonly receipt: string
  /** Webhook secrets: the present and the previous one of `app.active`, and that of `app.backlog`. */
  readonly secrets: { readonly active: string; readonly rotated: string; readonly paused: string }
  /** What the version that stored the fixture returned from `describeFeatures`. */
  readonly described: object
}

export async function writeSecrets(directory: string): Promise<{ adminPasswordFile: string; clusterSecretFile: string }> {
  const files = { adminPasswordFile: join(directory, 'admin.password'), clusterSecretFile: join(directory, 'cluster.secret') }
  await writeFile(files.adminPasswordFile, `${ADMIN.password}\n`, { mode: 0o600 })
  await writeFile(files.clusterSecretFile, 'the secret that the nodes of these tests share\n', { mode: 0o600 })
  return files
}

/** The stored definitions as JSON, without counters and other state that a restart resets. */
export async function describeFeatures({ admin }: Tidemark): Promise<object> {
  const deadLetters: object[] = []
  await admin.queues.deadLetters.list(QUEUE, {
    onLetter: ({ value, origin, attempts, reason }) =>
      void deadLetters.push({ value: String(value), offset: Number(origin.offset), attempts, reason }),
  })
  const webhooks = (await admin.push.list()).map(
    ({ name, topic, url, filter, headers, concurrency, attempts, timeoutMs, backoffMs, owner, paused }) => ({
      name,
      topic,
      url,
      filter,
      headers,
      concurrency,
      attempts,
      timeoutMs,
      backoffMs,
      owner,
      paused,
    }),
  )
  const described = {
    users: await admin.users.list(),
    acls: await admin.rules.list(),
    quotas: await admin.quotas.list(),
    schedules: await admin.schedules.list(),
    webhooks,
    deadLetters,
  }
  return JSON.parse(JSON.stringify(described))
}

/** Sends a request of the HTTP API with a token. Throws unless it succeeds. */
export async function post<Body>(address: string, token: string, path: string, body: object): Promise<Body> {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const response = await fetch(`http://${address}${path}`, { method: 'POST', headers, body: JSON.stringify(body) })
  if (!response.ok) throw new Error(`POST ${path} returned ${response.status}: ${await response.text()}`)
  return (await response.json()) as Body
}

export async function fillFeatures(
  root: Tidemark,
  connectAs: (auth: AuthOptions) => Promise<Tidemark>,
  address: string,
): Promise<FeatureContents> {
  for (const name of ['app.jobs', 'app.delayed', 'app.scheduled', 'app.events', 'app.denied', 'other'])
    await root.admin.createTopic(name, { partitions: 1 })
  const tokens = await fillAccess(root)
  // Until every node has the user.
  await sleep(1000)
  const app = await connectAs(APP)
  await fillTimers(app)
  const secrets = await fillWebhooks(app)
  await fillQueue(app)
  const described = await describeFeatures(root)
  const lease = (duration: string) =>
    post<{ jobs: [{ receipt: string }] }>(address, tokens.permanent, `/queues/${QUEUE.topic}/receive`, {
      group: QUEUE.group,
      lease: duration,
    })
  await app.producer().send(
    QUEUE.topic,
    ['leased', 'abandoned', 'waiting'].map((value) => ({ value })),
  )
  const { receipt } = (await lease('1h')).jobs[0]
  await lease('3s')
  return { tokens, receipt, secrets, described }
}

async function fillAccess({ admin: { users, rules, quotas, groups } }: Tidemark): Promise<FeatureContents['tokens']> {
  for (const { user, password } of [APP, DELETED_USER]) await users.setPassword(user, password)
  const tokens = {
    permanent: await users.createToken('app', 'permanent'),
    expiring: await users.createToken('app', 'expiring', { expires: new Date(Date.now() + HOUR_MS) }),
    revoked: await users.createToken('app', 'revoked'),
  }
  await rules.add([
    { user: 'app', operation: 'all', topic: 'app.*' },
    { user: 'app', operation: 'all', group: 'app.*' },
    { user: 'app', operation: 'write', topic: 'app.denied', denied: true },
    { user: 'app', operation: 'describe', topic: 'other', host: '127.0.0.1' },
    { user: 'app', operation: 'describe', cluster: true },
    { user: 'deleted', operation: 'all', topic: '*' },
  ])
  await quotas.set({ user: 'app' }, { produce: '10MiB', consume: '20MiB' })
  await quotas.set({ clientId: 'batch' }, { consume: '1MiB' })
  await users.deleteToken('app', 'revoked')
  await users.delete(DELETED_USER.user)
  await groups.pause('app.paused')
  return tokens
}

async function fillTimers(app: Tidemark): Promise<void> {
  const due = new Date(Date.now() + HOUR_MS)
  const producer = app.producer()
  await producer.send('app.delayed', { value: 'delivered before', delay: '10ms' })
  await producer.send('app.delayed', { key: 'k', value: 'in an hour', headers: { trace: '1' }, deliverAt: due })
  await producer.send('app.delayed', { value: 'in a year', delay: '365d' })
  while ((await app.admin.offsets('app.delayed'))[0]?.highWatermark !== 1n) await sleep(50)
  const cron = `${due.getUTCMinutes()} ${due.getUTCHours()} * * *`
  for (const name of ['daily', 'paused', 'deleted'])
    await app.admin.schedules.create(name, { cron, to: 'app.scheduled', key: 'k', value: name })
  await app.admin.schedules.pause('paused')
  await app.admin.schedules.delete('deleted')
}

/** Neither webhook sends a request when the fixture is opened: `app.active` has delivered everything, and `app.backlog` is paused. */
async function fillWebhooks(app: Tidemark): Promise<FeatureContents['secrets']> {
  using receiver = await startReceiver()
  const { push, queues } = app.admin
  const create = async (name: string): Promise<string> => {
    const settings = {
      filter: ['key=wanted'],
      headers: { 'x-api-key': name },
      concurrency: 2,
      attempts: 4,
      timeout: '20s',
      backoff: '1s',
    } as const
    return (await push.create(name, { topic: 'app.events', url: `${receiver.url}/${name}`, start: 'earliest', ...settings }))
      .secret as string
  }
  const deliver = async (value: string, groups: readonly string[]): Promise<void> => {
    await app.producer().send('app.events', { key: 'filtered', value: 'filtered' })
    const { offset } = await app.producer().send('app.events', { key: 'wanted', value })
    for (const group of groups) while ((await queues.describe({ group }))[0]?.startOffset !== offset + 1n) await sleep(50)
  }
  const [rotated, paused] = [await create('app.active'), await create('app.backlog')]
  await deliver('delivered to both', ['app.active', 'app.backlog'])
  await push.pause('app.backlog')
  await sleep(1000)
  await deliver('delivered to one', ['app.active'])
  return { active: await push.rotateSecret('app.active'), rotated, paused }
}

async function fillQueue(app: Tidemark): Promise<void> {
  await app.producer().send(
    QUEUE.topic,
    ['done', 'retrying', 'rejected', 'done too'].map((value) => ({ value })),
  )
  for await (const job of app.queue(QUEUE.topic, { group: QUEUE.group }).receive()) {
    const value = String(job.value)
    if (value === 'retrying') await job.retry({ after: '1h', reason: 'not yet' })
    else if (value === 'rejected') await job.reject('malformed')
    else await job.ack()
    if (value === 'done too') break
  }
  while ((await app.admin.queues.describe(QUEUE))[0]?.dead !== 0) await sleep(50)
}
