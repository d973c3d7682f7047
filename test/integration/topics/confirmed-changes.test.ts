/** Conditional changes of users and groups, against a concurrent change. */
import { describe, expect, it } from 'vitest'
import { TOPOLOGIES } from '../topologies.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('lets one of several concurrent creations of a user succeed', async () => {
    const cluster = await deploy()
    const { users } = cluster.admin.admin
    const passwords = ['one', 'two', 'three', 'four']
    const results = await Promise.allSettled(passwords.map((password) => users.setPassword('shop', password, { ifAbsent: true })))
    const errors = results.flatMap((result) => (result.status === 'rejected' ? [result.reason] : []))
    expect(errors).toMatchObject(Array(3).fill({ code: 'UNACCEPTABLE_CREDENTIAL', message: expect.stringContaining('already exists') }))
    const password = passwords[results.findIndex(({ status }) => status === 'fulfilled')] ?? ''
    if (cluster.isSecured) await cluster.connect({ auth: { user: 'shop', password } })
  })

  it('sets the confirmed offsets of a reset, or none if the group has changed', async () => {
    const cluster = await deploy()
    const { groups } = cluster.tm.admin
    await cluster.createTopic('orders', { partitions: 1 })
    const write = async () => {
      await cluster.tm.producer().send('orders', { value: 'x' })
    }
    const rewind = async () => {
      await groups.resetOffsets('billing', 'earliest', { topics: [{ topic: 'orders' }] })
    }
    await write()
    await rewind()
    expect(await groups.resetOffsets('billing', 'latest', { confirm: write })).toMatchObject([{ previous: 0n, offset: 1n }])
    const conflict = { code: 'INVALID_UPDATE_VERSION', outcome: 'failed' }
    await expect(groups.resetOffsets('billing', 'latest', { confirm: rewind })).rejects.toMatchObject(conflict)
    expect(await groups.offsets('billing')).toMatchObject([{ offset: 0n }])

    // Undoing the creation of an offset also rewinds an active member.
    await groups.resetOffsets('billing', { shift: 1 })
    const seen: bigint[] = []
    const consumer = cluster.tm.consumer('orders', { group: 'billing', start: 'earliest' })
    const reading = (async () => {
      for await (const { offset } of consumer) seen.push(offset)
    })()
    await expect.poll(() => seen).toEqual([1n])
    const body = JSON.stringify({ group: 'billing', previous: { partitions: [{ topic: 'orders', partition: 0 }] } })
    const headers = { 'content-type': 'application/json', ...cluster.user?.headers }
    // Only the coordinator accepts the request.
    const urls = cluster.nodes.map((node) => cluster.url('/tidemark.v1.Groups/ResetOffsets', node))
    await Promise.all(urls.map((url) => fetch(url, { method: 'POST', headers, body })))
    await expect.poll(() => seen.slice(0, 3)).toEqual([1n, 0n, 1n])
    await consumer.close()
    await reading
  })
})
