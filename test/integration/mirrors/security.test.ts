/** Authentication at the source, the copying of ACLs, quotas and schemas, ownership, and secrets. */
import { inspect } from 'node:util'
import { expect, it } from 'vitest'
import type { MirrorSource } from '../../../client/index.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { freePort } from '../../support/node-process.ts'
import { contentOf } from '../archive/archive-support.ts'
import { ADMIN } from '../auth/auth-support.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { authority, certificate, giveCertificate, secureClient } from '../tls-support.ts'
import { OPEN_NODE, SECURED_CLUSTER, shareCluster } from '../topologies.ts'
import { mirrorPair, sourceOf } from './support.ts'

const [from, to] = [shareCluster(SECURED_CLUSTER.deploy), shareCluster(SECURED_CLUSTER.deploy)]

it('a wrong address, certificate, password or permission is named, and creates nothing', async () => {
  const { name, source, target, mirrors, create, write, untilCopied } = await mirrorPair(from(), to(), 'orders')
  const sasl = { mechanism: 'SCRAM-SHA-512', user: 'reader', password: 'a secret of the reader' } as const
  await source.tm.admin.users.setPassword(sasl.user, sasl.password)
  await source.createUser(sasl.user, [{ operation: 'describe', topic: name }])
  const valid = { ...sourceOf(source), sasl }
  const mistakes: [MirrorSource, RegExp][] = [
    [{ ...valid, brokers: `127.0.0.1:${await freePort()}` }, /ECONNREFUSED/],
    [{ ...valid, tls: { ca: certificate().cert } }, /--source-tls-ca/],
    [{ ...valid, tls: false }, /TLS/],
    [{ ...valid, tls: { ca: authority.cert, serverName: 'other.test' } }, /certificate/],
    [{ ...valid, sasl: { ...sasl, password: 'wrong' } }, /authentication as reader/],
    [valid, /needs read on the topic.*needs describe-configs/],
    [sourceOf(target), /its source is this cluster/],
  ]
  for (const [mistake, message] of mistakes) await expect(create({ from: mistake })).rejects.toThrow(message)
  expect((await create({ from: valid, dryRun: true })).problems).toHaveLength(2)
  await expect(mirrors.describe(name)).rejects.toMatchObject({ code: 'UNKNOWN_MIRROR' })
  await source.tm.admin.rules.add((['read', 'describe-configs'] as const).map((operation) => ({ user: sasl.user, operation, topic: name })))
  await source.untilInSync()
  await write('a')
  await create({ from: valid })
  await untilCopied()
  await expect(mirrors.update(name, { from: sourceOf(target) })).rejects.toThrow(/belongs to cluster.*--from/)
  await mirrors.update(name, { from: { ...valid, sasl: { ...sasl, mechanism: 'SCRAM-SHA-256' } } })

  const listing = await target.fetch('/tidemark.v1.Mirrors/ListMirrors', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: '{}',
  })
  await mirrors.pause(name)
  await mirrors.resume(name)
  await mirrors.promote(name, { force: true })
  await mirrors.delete(name)
  const audited = async () =>
    (await contentOf(target.admin, AUDIT_TOPIC))
      .map(({ value }) => JSON.parse(String(value)))
      .filter((event) => event.type === 'mirror' && event.name === name)
  const actions = ['alter', 'create', 'delete', 'pause', 'promote', 'resume']
  await expect
    .poll(async () => (await audited()).map(({ principal, action }) => `${principal} ${action}`).sort())
    .toEqual(actions.map((action) => `User:app ${action}`))
  const shown = (await listing.text()) + inspect(await audited())
  expect(shown).toContain('SCRAM-SHA-256')
  expect(shown).not.toContain(sasl.password)
})

it('copies ACLs, quotas and schemas, removes only its own entries, and stops when its owner is deleted', async () => {
  const { name, source, target, mirrors, restart } = await mirrorPair(from(), to(), 'guarded')
  const [copied, local] = [
    { user: 'ann', operation: 'read', topic: name },
    { user: 'ann', operation: 'write', topic: name },
  ] as const
  await source.tm.admin.rules.add([copied, local, { user: 'ann', operation: 'alter', cluster: true }])
  await source.tm.admin.quotas.set({ user: 'ann' }, { produce: '1MiB' })
  await target.tm.admin.rules.add([local])
  const headers = { authorization: `Basic ${btoa(`${ADMIN.user}:${ADMIN.password}`)}`, 'content-type': 'application/json' }
  const registered = await source.fetch('/subjects/a-value/versions', {
    method: 'POST',
    headers,
    body: JSON.stringify({ schema: '"long"' }),
  })
  const { id } = (await registered.json()) as { id: number }
  const { token } = await target.createUser('operator', [{ operation: 'alter', cluster: true }])
  const operator = (await target.connect({ auth: { token } })).admin.mirrors
  const schemaRegistry = `https://admin:${encodeURIComponent(ADMIN.password)}@${source.entry.address}`
  const plan = await operator.create(name, { from: sourceOf(source), topics: name, acls: true, quotas: true, schemaRegistry })
  expect(plan.usersToCreate).toContain('ann')
  expect(await operator.describe(name)).toMatchObject({ schemaRegistry: source.url(''), partitions: [] })
  await expect.poll(() => target.tm.admin.rules.list({ user: 'ann' })).toMatchObject([copied, local])
  expect(await target.tm.admin.quotas.list()).toEqual(await source.tm.admin.quotas.list())
  await expect.poll(async () => (await target.fetch('/subjects/a-value/versions/1', { headers })).json()).toMatchObject({ id })

  await target.tm.admin.users.delete('operator')
  expect(await mirrors.describe(name)).toMatchObject({
    state: 'blocked',
    partitions: [{ state: 'blocked' }],
    warnings: [expect.stringMatching(/was deleted.*--take-ownership/)],
  })
  await source.tm.admin.rules.remove([{ user: 'ann' }])
  await mirrors.update(name, {})
  await restart()
  await expect.poll(() => target.tm.admin.rules.list({ user: 'ann' })).toMatchObject([local])
})

it('does not copy the permissions of its own user', async () => {
  const { name, source, target, create } = await mirrorPair(from(), to(), 'own')
  const sasl = { mechanism: 'PLAIN', user: 'copier', password: 'a secret of the copier' } as const
  await source.tm.admin.users.setPassword(sasl.user, sasl.password)
  await source.createUser(sasl.user, [
    { operation: 'all', topic: name },
    { operation: 'describe', cluster: true },
    { operation: 'read', topic: 'hidden', denied: true },
  ])
  const plan = await create({ from: { ...sourceOf(source), sasl }, acls: true })
  const copied = () => target.tm.admin.rules.list({ user: sasl.user })
  await expect.poll(copied).not.toEqual([])
  expect(await copied()).toMatchObject([{ topic: 'hidden', denied: true }])
  expect(plan.usersToCreate).not.toContain(sasl.user)
  expect(plan.warnings).toContainEqual(expect.stringContaining('an ACL of User:copier is not copied'))
})

it('names a missing permission once for all topics', async () => {
  const { source, create } = await mirrorPair(from(), to(), 'many')
  await source.createTopic('many2', { partitions: 1 })
  const sasl = { mechanism: 'PLAIN', user: 'viewer', password: 'a secret of the viewer' } as const
  await source.tm.admin.users.setPassword(sasl.user, sasl.password)
  await source.createUser(sasl.user, [
    { operation: 'describe', topic: 'many' },
    { operation: 'describe', topic: 'many2' },
  ])
  const { problems } = await create({ from: { ...sourceOf(source), sasl }, dryRun: true })
  expect(problems).toEqual([expect.stringMatching(/and 1 more.*needs read/), expect.stringMatching(/and 1 more.*needs describe-configs/)])
})

it('presents a client certificate', async () => {
  const [[node], target] = await Promise.all([clusterOf(1) as Promise<[TestNode]>, OPEN_NODE.deploy()])
  await giveCertificate(node, { clientAuth: 'need' })
  await node.start()
  const { cert, key } = certificate()
  const tls = { ca: authority.cert, cert, key }
  await (await secureClient(node, tls)).admin.createTopic('orders')
  const { mirrors } = target.tm.admin
  await expect(mirrors.create('prod', { from: { brokers: node.address, tls: { ca: tls.ca } } })).rejects.toThrow('certificate')
  expect(await mirrors.create('prod', { from: { brokers: node.address, tls } })).toMatchObject({ created: true })
})
