/** A MinIO bucket with versioning, Object Lock in compliance mode, KMS encryption and a storage class. */
import { randomUUID } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it, type TestContext } from 'vitest'
import type { ObjectStore, StoreOptions } from '../../../broker/archive/store/object-store.ts'
import { loadNodeConfig } from '../../../broker/config/config.ts'
import { describeStoreContract, getText, keysIn, putText, signal } from '../../broker/archive/store-contract.ts'
import { KMS_KEY, MINIO_MISSING, type MinioServer, startMinio } from '../../support/minio-server.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { contentOf, padded, produce, TIERED, untilArchived, untilTiered } from './archive-support.ts'
import { startProxy } from './fake-s3.ts'
import { openS3, setEnvironment } from './s3-support.ts'

const OPTIONS = { kmsKey: KMS_KEY, storageClass: 'REDUCED_REDUNDANCY' }
const ATTRIBUTES = {
  ServerSideEncryption: 'aws:kms',
  SSEKMSKeyId: `arn:aws:kms:${KMS_KEY}`,
  StorageClass: OPTIONS.storageClass,
  ObjectLockMode: 'COMPLIANCE',
}

let started: MinioServer | undefined

beforeAll(async () => {
  started = await startMinio()
})

afterAll(() => started?.close())

function serverFor(context: TestContext): MinioServer {
  if (started === undefined) return context.skip(MINIO_MISSING)
  setEnvironment(started.env)
  return started
}

function open(context: TestContext, prefix: string, options: Partial<StoreOptions> = OPTIONS): Promise<ObjectStore> {
  const { bucket, endpoint } = serverFor(context)
  return openS3(`s3://${bucket}/${prefix}`, endpoint, undefined, options)
}

describe('the S3 store', () => {
  describeStoreContract((context, name = 'archive') => open(context, `${randomUUID()}/${name}`))

  it('applies the key and the storage class to a copy of an object that has neither', async (context) => {
    const { client, bucket } = serverFor(context)
    const source = await open(context, 'plain', {})
    await putText(source, 'k')
    await (await open(context, 'copied')).copy(source, 'k', 'k', signal)
    expect((await client.headObject({ Bucket: bucket, Key: 'plain/k' })).ServerSideEncryption).toBeUndefined()
    expect(await client.headObject({ Bucket: bucket, Key: 'copied/k' })).toMatchObject(ATTRIBUTES)
  })

  it('overwrites and deletes a locked object, whose versions remain', async (context) => {
    const { client, bucket } = serverFor(context)
    const store = await open(context, 'markers')
    for (const text of ['first', 'second']) await putText(store, 'nodes/1', text)
    expect(await getText(store, 'nodes/1')).toBe('second')
    await store.delete('nodes/1', signal)
    expect([await getText(store, 'nodes/1'), await keysIn(store, 'nodes/')]).toEqual([undefined, []])
    expect(await store.copy(store, 'nodes/1', 'nodes/2', signal)).toBe(false)
    const { Versions, DeleteMarkers } = await client.listObjectVersions({ Bucket: bucket, Prefix: 'markers/' })
    expect([Versions?.length, DeleteMarkers?.length]).toEqual([2, 1])
  })

  it.for([
    ['archive.kms_key', { kmsKey: 'unknown' }],
    ['archive.storage_class', { storageClass: 'UNKNOWN' }],
  ] as const)('names a wrong %s as the cause', async ([setting, options], context) => {
    await expect(putText(await open(context, 'wrong', options), 'k')).rejects.toMatchObject({
      code: 'ARCHIVE_MISCONFIGURED',
      message: expect.stringContaining(setting),
    })
  })
})

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('archives, restores and purges a topic with virtual-hosted requests through a proxy', async (context) => {
    const { client, bucket, endpoint } = serverFor(context)
    const [proxy, prefix, { port }] = [await startProxy(endpoint), randomUUID(), new URL(endpoint)]
    setEnvironment({ AWS_ENDPOINT_URL: `http://localhost:${port}`, HTTP_PROXY: proxy.endpoint })
    const environment = {
      TIDEMARK_ARCHIVE_URL: `s3://${bucket}/${prefix}`,
      TIDEMARK_ARCHIVE_ADDRESSING: 'virtual',
      TIDEMARK_ARCHIVE_KMS_KEY: OPTIONS.kmsKey,
      TIDEMARK_ARCHIVE_STORAGE_CLASS: OPTIONS.storageClass,
      TIDEMARK_ARCHIVE_EVERY: '500ms',
      TIDEMARK_ARCHIVE_KEPT: '0',
    }
    const cluster = await deploy({ settings: { archive: loadNodeConfig({ environment }).config.archive, retentionCheckMs: 100 } })
    const { tm } = cluster
    const keysOf = async (topicId: string): Promise<string[]> => {
      const { Contents = [] } = await client.listObjectsV2({ Bucket: bucket, Prefix: prefix })
      return Contents.map(({ Key = '' }) => Key).filter((key) => key.includes(topicId) && key.endsWith('.log'))
    }
    await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
    const { topicId } = await tm.admin.describeTopic('orders')
    const values = padded(100, 2000)
    await produce(tm, 'orders', values)
    await untilTiered(cluster, 'orders')
    await tm.admin.archive.restoreTopic('orders', { as: 'copy' })
    await untilArchived(cluster, ['copy'])
    for (const id of [topicId, (await tm.admin.describeTopic('copy')).topicId])
      expect(await client.headObject({ Bucket: bucket, Key: (await keysOf(id))[0] })).toMatchObject(ATTRIBUTES)
    await tm.admin.deleteTopic('orders')
    await expect.poll(() => keysOf(topicId), { interval: 200 }).toEqual([])
    expect((await contentOf(tm, 'copy')).map(({ value }) => value)).toEqual(values)
    expect(await tm.admin.archive.verify({ topics: ['copy'] })).toMatchObject({ problems: [] })
    expect(new Set(proxy.requests.map(({ headers }) => headers.host))).toEqual(new Set([`${bucket}.localhost:${port}`]))
  })
})
