/** Topics whose names differ only in case, on file systems that ignore case and on those that do not. */
import { describe, expect, it } from 'vitest'
import type { DataDir } from '../../log/directory/data-dir.ts'
import type { Files } from '../../runtime/runtime.ts'
import type { MemoryFiles } from '../../testing/memory-files.ts'
import { configOf, contentOf, crashed, createWorld, DATA, openDir, overwrite, put, type TestWorld } from './support.ts'

const TOPICS = `${DATA}/topics`

/** Wraps `files` to behave like APFS and NTFS, which preserve the case of a new name and ignore case in lookups. */
function ignoringCase(files: MemoryFiles): Files {
  const resolve = async (path: unknown): Promise<unknown> => {
    if (typeof path !== 'string' || !path.startsWith(`${TOPICS}/`)) return path
    const [name = '', ...rest] = path.slice(TOPICS.length + 1).split('/')
    const stored = (await files.list(TOPICS)).find((entry) => entry.toLowerCase() === name.toLowerCase())
    return [TOPICS, stored ?? name, ...rest].join('/')
  }
  return new Proxy(files, {
    get:
      (target, method) =>
      async (...parameters: unknown[]) =>
        Reflect.apply(Reflect.get(target, method), target, await Promise.all(parameters.map(resolve))),
  })
}

function openLog(dir: DataDir, topic: string) {
  return dir.openLog({ topic, topicId: `id-of-${topic.slice(-8)}`, partition: 9999, config: configOf() })
}

async function valuesOf(dir: DataDir, topic: string): Promise<string[]> {
  return (await contentOf(await openLog(dir, topic))).map(([, value]) => value)
}

describe.each([
  { name: 'ignores case', wrap: ignoringCase },
  { name: 'is case-sensitive', wrap: (files: MemoryFiles): Files => files },
])('on a file system that $name', ({ wrap }) => {
  const open = (world: TestWorld): Promise<DataDir> => openDir({ ...world, runtime: { ...world.runtime, files: wrap(world.files) } })

  async function worldWith(...topics: string[]): Promise<TestWorld> {
    const world = createWorld()
    const dir = await open(world)
    await Promise.all(topics.map(async (topic) => put(await openLog(dir, topic), topic)))
    return crashed(world)
  }

  it.each([
    { kind: 'short', topics: ['orders', 'Orders', 'ORDERS'] },
    { kind: 'longest', topics: ['aa', 'Aa', 'aA'].map((end) => end.padStart(249, 'n')) },
  ])('topics with $kind names that are created at once keep their own records, in any order of reopening', async ({ topics }) => {
    const world = await worldWith(...topics)
    const dir = await open(world)
    for (const topic of topics.toReversed()) expect(await valuesOf(dir, topic)).toEqual([topic])
    const names = await world.files.list(TOPICS)
    expect(names).toHaveLength(3)
    expect(Math.max(...names.map(({ length }) => length))).toBeLessThanOrEqual(255)
  })

  it.each([
    ['orders', 'Orders'],
    ['Orders', 'orders'],
  ])('deleting %s, even twice, leaves %s intact, and the name can be used again', async (deleted, kept) => {
    const world = await worldWith('orders', 'Orders')
    const dir = await open(world)
    await dir.deleteLog(deleted, 9999)
    await dir.deleteLog(deleted, 9999)
    const restarted = await open(crashed(world))
    expect(await valuesOf(restarted, kept)).toEqual([kept])
    expect(await valuesOf(restarted, deleted)).toEqual([])
  })

  it('a directory with a damaged partition.json is neither opened nor deleted as that of the other topic', async () => {
    const world = await worldWith('orders')
    await overwrite(world.files, `${TOPICS}/orders-9999/partition.json`, Buffer.from('{'))
    const dir = await open(world)
    await dir.deleteLog('Orders', 9999)
    expect(await valuesOf(dir, 'Orders')).toEqual([])
    await expect(openLog(dir, 'orders')).rejects.toMatchObject({ code: 'CORRUPT_LOG' })
  })
})

it('a case-sensitive file system keeps the plain directory names, which older versions expect', async () => {
  const world = createWorld()
  const dir = await openDir(world)
  await Promise.all([openLog(dir, 'orders'), openLog(dir, 'Orders')])
  expect((await world.files.list(TOPICS)).sort()).toEqual(['Orders-9999', 'orders-9999'])
})
