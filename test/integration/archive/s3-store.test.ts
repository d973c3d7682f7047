/** The S3 store against a real server. s3-faults.test.ts covers the failures that this server cannot produce. */
import { randomBytes, randomUUID } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it, type TestContext } from 'vitest'
import type { ObjectStore } from '../../../broker/archive/store/object-store.ts'
import { openStore } from '../../../broker/archive/store/open-store.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { describeStoreContract, getText, keysIn, putText, signal } from '../../broker/archive/store-contract.ts'
import { S3_SERVER_MISSING, type S3Server, startS3Server } from '../../support/s3-server.ts'
import { startTruncatingProxy } from './fake-s3.ts'
import { openS3, setEnvironment } from './s3-support.ts'

let started: S3Server | undefined

beforeAll(async () => {
  started = await startS3Server()
})

afterAll(() => started?.close())

function serverFor(context: TestContext): S3Server {
  if (started === undefined) return context.skip(S3_SERVER_MISSING)
  setEnvironment(started.env)
  return started
}

function open(context: TestContext, name = 'archive'): Promise<ObjectStore> {
  const { bucket, endpoint } = serverFor(context)
  return openS3(`s3://${bucket}/${randomUUID()}/${name}`, endpoint)
}

async function expectAllMisconfigured(store: ObjectStore, cause: string): Promise<void> {
  const calls = [
    ['PutObject', () => putText(store, 'a/b')],
    ['PutObject', () => store.put('a/b', [Buffer.alloc(20 * 1024 ** 2)], signal)],
    ['GetObject', () => getText(store, 'a/b')],
    ['DeleteObject', () => store.delete('a/b', signal)],
    ['ListObjectsV2', () => keysIn(store, 'a/')],
    ['Object', () => store.copy(store, 'a/b', 'a/c', signal)],
  ] as const
  for (const [operation, call] of calls) {
    const error = await call().catch((caught: unknown) => caught)
    expect(error, operation).toMatchObject({ code: 'ARCHIVE_MISCONFIGURED', message: expect.stringContaining(cause) })
    expect(String(error)).toContain(`${operation} ${store.url}/a/`)
    expect(String(error)).not.toContain(process.env['AWS_SECRET_ACCESS_KEY'])
  }
}

describe('the S3 store', () => {
  describeStoreContract(open)

  it('lists more than 1,000 objects and folders', async (context) => {
    const store = await open(context, 'a +ü')
    const names = Array.from({ length: 1005 }, (_, index) => `${index} +é`).sort()
    await Promise.all(names.map((name) => store.put(`many/${name}/x`, [], signal)))
    expect(await keysIn(store, 'many/')).toEqual(names.map((name) => `many/${name}/x`).sort())
    expect(await store.listFolders('many/', signal)).toEqual(names)
  })

  it('works without a prefix, and copies to and from a file store', async (context) => {
    const { bucket, endpoint } = serverFor(context)
    const store = await openS3(`s3://${bucket}/`, endpoint)
    const options = { url: 'file:///archive', endpoint: undefined, region: undefined }
    const files = await openStore(options, { ...nodeRuntime(), files: new MemoryFiles() })
    await putText(files, 'first', 'content')
    expect(await store.copy(files, 'first', 'top/second', signal)).toBe(true)
    expect(await store.copy(store, 'top/second', 'top/second', signal)).toBe(true)
    expect(await files.copy(store, 'top/second', 'third', signal)).toBe(true)
    expect(await getText(files, 'third')).toBe('content')
    expect(await store.listFolders('', signal)).toContain('top')
  })

  it('stores nothing if the body is truncated in transit', async (context) => {
    const { bucket, endpoint } = serverFor(context)
    const store = await openS3(`s3://${bucket}/truncated`, await startTruncatingProxy(endpoint))
    await expect(putText(store, 'a/b', 'content')).rejects.toMatchObject({ code: 'ARCHIVE_UNAVAILABLE' })
    expect(await getText(store, 'a/b')).toBeUndefined()
  })

  it.for([
    ['AWS_ACCESS_KEY_ID', 'does not know the access key id'],
    ['AWS_SECRET_ACCESS_KEY', 'the secret access key is wrong'],
  ] as const)('names a wrong %s as the cause', async ([variable, cause], context) => {
    const store = await open(context)
    setEnvironment({ [variable]: 'incorrect-value' })
    await expectAllMisconfigured(store, cause)
  })

  it('names a missing bucket as the cause', async (context) => {
    await expectAllMisconfigured(await openS3('s3://missing/prod', serverFor(context).endpoint), 'the bucket does not exist')
  })

  it('is unavailable while the server is down, and resumes with its data after a restart', async (context) => {
    const server = serverFor(context)
    const store = await open(context)
    const content = randomBytes(1024 ** 2)
    await store.put('a/before', [content], signal)
    await server.stop()
    for (const call of [() => putText(store, 'a/during'), () => getText(store, 'a/before'), () => keysIn(store, 'a/')])
      await expect(call()).rejects.toMatchObject({ code: 'ARCHIVE_UNAVAILABLE', message: expect.stringContaining('ECONNREFUSED') })
    await server.start()
    await putText(store, 'a/after')
    expect(await keysIn(store, 'a/')).toEqual(['a/after', 'a/before'])
    expect((await store.get('a/before', undefined, signal))?.equals(content)).toBe(true)
  })
})
