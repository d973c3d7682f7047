/** Mirrors in `diff`, `apply` and `export`. */
import { describe, expect, it, vi } from 'vitest'
import { resolveReferences } from '../../../cli/declarative/secret-references.ts'
import { MirrorAdmin } from '../../../client/admin/mirror-admin.ts'
import type { Configuration } from '../../../client/index.ts'
import { ADMIN } from '../auth/auth-support.ts'
import { mirrorPair, sourceOf } from '../mirrors/support.ts'
import { SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { problemsOf } from './support.ts'

describe('with a secured source', () => {
  const source = shareCluster(SECURED_CLUSTER.deploy)

  it.each(TOPOLOGIES)('creates, exports and updates a mirror on $name, and prunes nothing that it copies', async ({ deploy }) => {
    const target = await deploy()
    const { admin } = target.tm
    const { name } = await mirrorPair(source(), target, `orders-${target.nodes.length}`, { 'retention.ms': '30d' })
    await source().admin.admin.quotas.set({ user: 'shop' }, { produce: '1MiB' })
    const prod = { from: sourceOf(source()), topics: name, throttle: '1MiB', quotas: true }
    const conflict = admin.diff({ topics: [name], mirrors: { prod } })
    expect(await problemsOf(conflict)).toEqual([expect.stringContaining(`creates topic ${name}`)])
    const configuration = { topics: ['copy'], mirrors: { prod }, routes: { copy: { from: name, to: 'copy' } } }
    const applied = await admin.apply(configuration)
    expect(applied.map(({ kind }) => kind)).toEqual(['topic', 'mirror', 'route'])
    await expect.poll(() => admin.quotas.list()).toHaveLength(1)

    const { configuration: exported } = await admin.export()
    expect(Object.keys(exported.topics ?? {})).toEqual(['copy'])
    expect(JSON.stringify([applied, exported])).not.toContain(ADMIN.password)
    const withPassword = (password: string) =>
      JSON.parse(JSON.stringify(exported).replace('{"env":"MIRROR_PROD_PASSWORD"}', JSON.stringify(password))) as Configuration
    expect((await admin.diff(withPassword(ADMIN.password))).changes).toEqual([])
    expect((await admin.diff(withPassword('rotated'))).changes).toMatchObject([{ fields: [{ field: 'credentials', to: '(changed)' }] }])

    const bare = { topics: [name], quotas: [{ user: 'shop', consume: null }] }
    expect((await admin.diff(bare, { prune: true })).changes).toEqual([])
    await admin.apply({ mirrors: { prod: { from: prod.from, throttle: null, paused: true } } }, { prune: true })
    expect(await admin.mirrors.describe('prod')).toMatchObject({ state: 'paused', topics: name, throttleBytesPerSecond: undefined })

    await admin.mirrors.promote('prod', { force: true })
    expect(await admin.apply(configuration)).toEqual([])
    const { topics = {}, mirrors } = (await admin.export()).configuration
    expect([Object.keys(topics), mirrors]).toEqual([['copy', name], undefined])
  })

  it.each(TOPOLOGIES)('a mirror with `paused: true` is paused from its creation on, on $name', async ({ deploy }) => {
    const target = await deploy()
    const { admin } = target.tm
    const { name } = await mirrorPair(source(), target, `held-${target.nodes.length}`)
    await source().admin.producer().send(name, { value: 'a', partition: 0 })
    using _lostPause = vi.spyOn(MirrorAdmin.prototype, 'pause').mockResolvedValue()
    await admin.apply({ mirrors: { held: { from: sourceOf(source()), topics: name, paused: true } } })
    expect(await admin.mirrors.describe('held')).toMatchObject({ state: 'paused' })
    await admin.mirrors.resume('held')
    await expect.poll(async () => (await admin.offsets(name))[0], { timeout: 30_000 }).toMatchObject({ highWatermark: 1n })
  })
})

it('a file can refer to PEM files, and must not contain a password', () => {
  const from = { tls: { key: { file: '../../cli/key-stores/key.pem' } }, sasl: { password: 'hunter2' } }
  expect(resolveReferences({ mirrors: { prod: { from } } }, import.meta.dirname)).toMatchObject([
    { path: ['mirrors', 'prod', 'from', 'sasl', 'password'] },
  ])
  expect(from.tls.key).toContain('PRIVATE KEY-----\n')
})
