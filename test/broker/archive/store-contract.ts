/** The behaviour that every `ObjectStore` has. */
import { randomBytes } from 'node:crypto'
import { expect, type TestContext, it } from 'vitest'
import type { ObjectStore } from '../../../broker/archive/store/object-store.ts'

/** Opens an empty store. `name` is the last segment of its URL. */
export type OpenEmptyStore = (context: TestContext, name?: string) => Promise<ObjectStore>

export const signal: AbortSignal = new AbortController().signal

export async function keysIn(store: ObjectStore, folder: string): Promise<string[]> {
  return (await Array.fromAsync(store.list(folder, signal))).map(({ key }) => key).sort()
}

export function putText(store: ObjectStore, key: string, text = key): Promise<void> {
  return store.put(key, [Buffer.from(text)], signal)
}

export async function getText(store: ObjectStore, key: string): Promise<string | undefined> {
  return (await store.get(key, undefined, signal))?.toString()
}

export function describeStoreContract(open: OpenEmptyStore): void {
  describeObjects(open)
  describeListing(open)
  describeInvalidCalls(open)
}

function describeObjects(open: OpenEmptyStore): void {
  it('stores the concatenation of the parts, and reads ranges of it in parallel', async (context) => {
    const store = await open(context)
    const parts = [5_000_000, 0, 1, 300_000, 17].map((size) => randomBytes(size))
    const whole = Buffer.concat(parts)
    await store.put('a/object', parts, signal)
    expect((await store.get('a/object', undefined, signal))?.equals(whole)).toBe(true)
    const ranges = [0, 1, 4_000_000, whole.length - 1024 ** 2].map((start) => ({ start, length: 1024 ** 2 }))
    await Promise.all(
      [...ranges, { start: whole.length - 1, length: 1 }, { start: 0, length: whole.length }, { start: 7, length: 0 }].map(
        async (range) => {
          const content = await store.get('a/object', range, signal)
          expect(content?.equals(whole.subarray(range.start, range.start + range.length)), JSON.stringify(range)).toBe(true)
        },
      ),
    )
  })

  it('stores an empty object, and replaces an object', async (context) => {
    const store = await open(context)
    await store.put('mark', [], signal)
    expect(await getText(store, 'mark')).toBe('')
    await putText(store, 'mark', 'replaced')
    expect(await getText(store, 'mark')).toBe('replaced')
  })

  it('returns undefined for a missing object, and deletes idempotently', async (context) => {
    const store = await open(context)
    await store.delete('a/b', signal)
    await putText(store, 'a/b')
    await store.delete('a/b', signal)
    expect(await getText(store, 'a/b')).toBeUndefined()
    for (const length of [0, 10]) expect(await store.get('a/b', { start: 5, length }, signal)).toBeUndefined()
  })

  it('reports a range beyond the end of an object as corruption', async (context) => {
    const store = await open(context)
    await putText(store, 'short', '0123456789')
    for (const start of [5, 10, 100])
      await expect(store.get('short', { start, length: 6 }, signal)).rejects.toMatchObject({
        code: 'ARCHIVE_CORRUPT',
        message: expect.stringMatching(/\/short.* is truncated: it should have at least/),
      })
  })

  it('copies an object within a store and from another store', async (context) => {
    const [source, target] = [await open(context, 'old +ü'), await open(context)]
    await putText(source, 'a b/c+d%20é', 'content')
    expect(await target.copy(source, 'a b/c+d%20é', 'x/first', signal)).toBe(true)
    expect(await target.copy(target, 'x/first', 'x/second', signal)).toBe(true)
    expect(await target.copy(source, 'missing', 'x/third', signal)).toBe(false)
    expect(await keysIn(target, 'x/')).toEqual(['x/first', 'x/second'])
    expect(await getText(target, 'x/second')).toBe('content')
  })
}

function describeListing(open: OpenEmptyStore): void {
  it('lists objects recursively, with their sizes and times', async (context) => {
    const store = await open(context)
    expect(await keysIn(store, 'a/')).toEqual([])
    for (const key of ['a/1', 'a/b/c/2', 'ab/3']) await putText(store, key)
    expect(await keysIn(store, 'a/')).toEqual(['a/1', 'a/b/c/2'])
    const [object] = await Array.fromAsync(store.list('ab/', signal))
    expect(object).toMatchObject({ key: 'ab/3', sizeBytes: 4 })
    expect(Math.abs((object?.modifiedMs ?? 0) - Date.now())).toBeLessThan(600_000)
  })

  it('lists the folders directly inside a folder', async (context) => {
    const store = await open(context)
    expect(await store.listFolders('', signal)).toEqual([])
    for (const key of ['top', 'a/file', 'a/x/1', 'a/y/deep/2']) await putText(store, key)
    expect(await store.listFolders('', signal)).toEqual(['a'])
    expect(await store.listFolders('a/', signal)).toEqual(['x', 'y'])
  })

  it('preserves special characters in keys and in the prefix', async (context) => {
    const store = await open(context, 'my prefix+ü&=')
    const names = ['a b', 'a+b', 'a%20b', 'größe-日本-🌊', `<x>&amp;"'`, 'q?x=1#f', '(*)!~$,;:@', '007'].sort()
    for (const name of names) await putText(store, `f +/${name}/${name}`, name)
    expect(await store.listFolders('f +/', signal)).toEqual(names)
    for (const name of names) {
      expect(await keysIn(store, `f +/${name}/`)).toEqual([`f +/${name}/${name}`])
      expect(await getText(store, `f +/${name}/${name}`)).toBe(name)
    }
  })
}

function describeInvalidCalls(open: OpenEmptyStore): void {
  it('rejects keys that could address something outside the store', async (context) => {
    const store = await open(context)
    for (const key of ['', '../x', 'a/../../x', '/x', 'a//b', 'a/', './a', '..\\x', 'a\0b', 'a\r\nb', '\ud800', '.tidemark-tmp/x']) {
      const calls: Promise<unknown>[] = [
        putText(store, key),
        getText(store, key),
        store.delete(key, signal),
        store.copy(store, key, 'valid', signal),
      ]
      if (key !== '' && key !== 'a/') calls.push(keysIn(store, key))
      await Promise.all(calls.map((call) => expect(call, key).rejects.toMatchObject({ code: 'INVALID_REQUEST' })))
    }
    await expect(store.listFolders('../', signal)).rejects.toMatchObject({ code: 'INVALID_REQUEST' })
    await expect(store.get('a', { start: -1, length: 1 }, signal)).rejects.toMatchObject({ code: 'INVALID_REQUEST' })
  })

  it('rejects an object of more than 5 GiB', async (context) => {
    const store = await open(context)
    const parts = new Array<Buffer>(5 * 1024 + 1).fill(Buffer.alloc(1024 ** 2))
    await expect(store.put('huge', parts, signal)).rejects.toThrow('at most 5 GiB')
  })

  it('rejects with the reason of an aborted signal', async (context) => {
    const store = await open(context)
    const reason = new Error('shutting down')
    const aborted = AbortSignal.abort(reason)
    const calls = [
      store.put('a/b', [Buffer.from('x')], aborted),
      store.get('a/b', undefined, aborted),
      store.delete('a/b', aborted),
      store.copy(store, 'a/b', 'a/c', aborted),
      store.listFolders('', aborted),
      Array.fromAsync(store.list('a/', aborted)),
    ]
    await Promise.all(calls.map((call) => expect(call).rejects.toBe(reason)))
    expect(await keysIn(store, 'a/')).toEqual([])
  })
}
