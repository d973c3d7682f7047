/** What a released version stored opens whole: every record, setting and offset, on the disks of one node that was killed and of three that were stopped. */
import { execFile } from 'node:child_process'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { describe, expect, it } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { freePort } from '../support/node-process.ts'
import { type Contents, readContents, type StoredTopic } from './contents.ts'
import { client, outOfSync, start, unpack } from './stored-nodes.ts'

const BUF = join(import.meta.dirname, '../../node_modules/.bin/buf')
const versions = (await readdir(import.meta.dirname)).filter((name) => name.startsWith('version-'))

/** Later versions may know more settings; what was set stays as it was. */
function expectSame(now: Contents, stored: Contents): void {
  expect(now.clusterId).toBe(stored.clusterId)
  expect(now.topics.map(({ name }) => name)).toEqual(stored.topics.map(({ name }) => name))
  for (const topic of stored.topics) expect(now.topics.find(({ name }) => name === topic.name)).toEqual(topic)
  expect(now.groups).toEqual(stored.groups)
}

const topicOf = ({ topics }: Contents, name: string): StoredTopic => topics.find((topic) => topic.name === name) as StoredTopic

describe.each(versions)('data of %s', { timeout: 300_000 }, (version) => {
  it('is whole on a node that was killed, and work goes on where it was', async () => {
    const stored = await unpack<Contents>(version, 'one-node')
    const listen = { host: '127.0.0.1', port: await freePort() }
    await start(stored, 1, { listen: [listen] })
    const tm = await client(`127.0.0.1:${listen.port}`)
    expectSame(await readContents(tm), stored.contents)
    await expectKeysStay(tm, stored.contents)
    await expectRetryIsKnown(`127.0.0.1:${listen.port}`, version, topicOf(stored.contents, 'codecs'))
    await expectGroupGoesOn(tm, stored.contents)
  })

  it('is whole on the replicas of three nodes, which take one another for what they were', async () => {
    const stored = await unpack<Contents>(version, 'three-nodes')
    const ports = await Promise.all([freePort(), freePort(), freePort()])
    const voters = ports.map((port, at) => ({ nodeId: at + 1, host: '127.0.0.1', port }))
    await Promise.all(voters.map(({ nodeId, host, port }) => start(stored, nodeId, { voters, listen: [{ host, port }] })))
    const tm = await client(voters.map(({ host, port }) => `${host}:${port}`))
    await expect.poll(() => outOfSync(tm), { timeout: 120_000 }).toEqual([])
    expectSame(await readContents(tm), stored.contents)
    // A replica that was discarded and fetched again would be whole too, but is logged. This is checked before any write: if leadership
    // moves during one, a follower truncates it and rebuilds its state.
    expect(stored.complaints.filter((event) => /^(replica|partition|log)\./.test(event))).toEqual([])
    await expectKeysStay(tm, stored.contents)
  })
})

/** A key goes where its earlier records are. */
async function expectKeysStay(tm: Tidemark, contents: Contents): Promise<void> {
  for (const name of ['keys-murmur3', 'keys-murmur2']) {
    for (const [partition, { records }] of topicOf(contents, name).partitions.entries()) {
      const key = Buffer.from(records[0]?.key ?? '', 'base64')
      expect(await tm.producer().send(name, { key, value: 'later' }), `${name} ${String(key)}`).toMatchObject({ partition })
    }
  }
}

/** The retry of a batch that an idempotent producer sent before is answered as it was then, and written once. Calls what the release called. */
async function expectRetryIsKnown(address: string, version: string, { name: topic, partitions }: StoredTopic): Promise<void> {
  const schema = join(import.meta.dirname, version, 'contract.binpb')
  const call = async (method: string, request: object) => {
    const words = ['curl', '--schema', schema, '--protocol', 'grpc', '--http2-prior-knowledge', '--data', JSON.stringify(request)]
    const { stdout } = await promisify(execFile)(BUF, [...words, `http://${address}/tidemark.v1.Log/${method}`])
    return JSON.parse(stdout)
  }
  for (const [partition, { highWatermark }] of partitions.entries()) {
    const offset = Number(highWatermark) - 1
    const fetched = await call('Fetch', { partitions: [{ topic, partition, offset: `${offset}` }] })
    const batch = Buffer.from(fetched.partitions[0].batches, 'base64')
    batch.writeBigInt64BE(0n, 0) // the base offset, as a producer sends it
    const again = await call('Produce', { partitions: [{ topic, partition, batch: batch.toString('base64') }] })
    expect(again.partitions[0]).toMatchObject({ topic, baseOffset: `${offset}` })
    const after = await call('DescribeLogs', { topics: [topic] })
    expect(after.partitions.find((log: { partition?: number }) => (log.partition ?? 0) === partition)).toMatchObject({ highWatermark })
  }
}

async function expectGroupGoesOn(tm: Tidemark, contents: Contents): Promise<void> {
  const committed = contents.groups['readers'] ?? []
  const consumer = tm.consumer('keys-murmur3', { group: 'readers', start: 'committed' })
  const assigned = new Promise<readonly { readonly partition: number; readonly offset: bigint }[]>((resolve) => {
    consumer.on('assigned', ({ partitions }) => resolve(partitions))
  })
  for await (const message of consumer) {
    expect(Number(message.offset)).toBeGreaterThanOrEqual(Number(committed[message.partition]?.committed))
    break
  }
  for (const { partition, offset } of await assigned) expect(`${offset}`).toBe(committed[partition]?.committed)
  await consumer.close()
}
