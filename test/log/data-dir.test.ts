import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { DataDir } from '../../log/directory/data-dir.ts'
import { nodeRuntime } from '../../runtime/node.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import {
  batchOf,
  configOf,
  contentOf,
  createWorld,
  crashed,
  DATA,
  openDir,
  openOrders,
  overwrite,
  PARTITION,
  put,
  readWhole,
  TOPIC_ID,
} from './support.ts'

const CLUSTER = 'CCCCCCCCCCCCCCCCCCCCCC'

describe('a data directory', () => {
  it('starts without an identity, and persists its assigned identity and cluster', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    expect([dir.owner.identity, dir.owner.wasCleanShutdown]).toEqual([undefined, false])
    const claimed = await dir.owner.claim(1)
    const made = { directoryId: expect.stringMatching(/^[\w-]{22}$/), madeAtMs: world.runtime.clock.now() }
    expect(claimed).toEqual({ clusterId: '', nodeId: 1, starts: 1, imageOf: '', claimedBy: '', ...made })
    const again = await openDir(crashed(world))
    expect(await again.owner.claim(1)).toEqual({ ...claimed, starts: 2 })
    await again.owner.joinCluster(CLUSTER)
    const joined = await openDir(crashed(world))
    await joined.owner.claim(1)
    await joined.owner.joinCluster(CLUSTER)
    expect(joined.owner.identity).toEqual({ ...claimed, clusterId: CLUSTER, starts: expect.any(Number) })
  })

  it('records the address of another process that claims its node id, until it leaves the cluster', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    const claimed = await dir.owner.claim(1)
    await dir.owner.joinCluster(CLUSTER)
    await dir.owner.noteClaim('n2:9092')
    const again = await openDir(crashed(world))
    expect(await again.owner.claim(1)).toEqual({ ...claimed, clusterId: CLUSTER, claimedBy: 'n2:9092', starts: 2 })
    expect(await again.owner.leaveCluster()).toEqual({ ...claimed, starts: 2 })
  })

  it('handles concurrent updates, such as joining a cluster while another directory claims its node id', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    const claimed = await dir.owner.claim(1)
    await Promise.all([dir.owner.noteClaim('n2:9092'), dir.owner.joinCluster(CLUSTER)])
    const again = await openDir(crashed(world))
    expect(again.owner.identity).toEqual({ ...claimed, clusterId: CLUSTER, claimedBy: 'n2:9092' })
  })

  it('persists its start count before reporting it, and takes a new identity when it is found to be stale', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    const { directoryId } = await dir.owner.claim(1)
    const starts: number[] = []
    let after = crashed(world)
    for (let start = 0; start < 3; start++) {
      starts.push((await (await openDir(after)).owner.claim(1)).starts)
      after = crashed(after)
    }
    expect(starts).toEqual([2, 3, 4])
    const old = await openDir(after)
    await old.owner.claim(1)
    // Every simulated restart resets the random generator, so advance it to get a different directory id.
    after.runtime.random.bytes(1)
    await old.owner.renew()
    const renewed = await (await openDir(crashed(after))).owner.claim(1)
    expect(renewed).toMatchObject({ nodeId: 1, imageOf: directoryId, starts: 6 })
    expect(renewed.directoryId).not.toBe(directoryId)
  })

  it('stays marked unclean until its logs have been opened', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await dir.owner.claim(1)
    await openOrders(dir)
    const after = crashed(world)
    const inVain = await openDir(after)
    await inVain.close()
    const again = await openDir(after)
    expect(again.owner.wasCleanShutdown).toBe(false)
    await openOrders(again)
    await again.close()
    expect((await openDir(after)).owner.wasCleanShutdown).toBe(true)
  })

  it('refuses another node and another cluster', async () => {
    const dir = await openDir(createWorld())
    await dir.owner.claim(1)
    await dir.owner.joinCluster(CLUSTER)
    await expect(dir.owner.claim(2)).rejects.toMatchObject({ code: 'DATA_DIR_INVALID', message: expect.stringContaining('node 1') })
    await expect(dir.owner.joinCluster('DDDDDDDDDDDDDDDDDDDDDD')).rejects.toMatchObject({ code: 'DATA_DIR_INVALID' })
  })

  it('reports the node epoch of a clean shutdown, and none after a crash', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await dir.owner.claim(1)
    dir.owner.nodeEpoch = 42
    await dir.close()
    const again = await openDir(world)
    expect([again.owner.wasCleanShutdown, again.owner.cleanShutdownEpoch]).toEqual([true, 42])
    const afterCrash = await openDir(crashed(world))
    expect([afterCrash.owner.wasCleanShutdown, afterCrash.owner.cleanShutdownEpoch]).toEqual([false, 0])
  })

  it('E15 keeps the clean shutdown marker across failed starts', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await dir.owner.claim(1)
    dir.owner.nodeEpoch = 42
    await dir.close()
    const identity = `${DATA}/meta.properties.json`
    const content = await readWhole(world.files, identity)
    await overwrite(world.files, identity, Buffer.from(content.toString().replace(/"version":\s*\d+/, '"version":99')))
    await expect(openDir(world)).rejects.toMatchObject({ code: 'DATA_DIR_INVALID' })
    await overwrite(world.files, identity, content)
    // Open and close the directory without registering the node under a new epoch. The epoch of the last clean shutdown must be kept.
    await (await openDir(world)).close()
    const again = await openDir(world)
    expect([again.owner.wasCleanShutdown, again.owner.cleanShutdownEpoch]).toEqual([true, 42])
  })

  it.each(['garbage', '{"version":2}', '{"version":1,"clusterId":"x"}', 'null', '7', ''])(
    'refuses a damaged identity: %j',
    async (content) => {
      const world = createWorld()
      await (await openDir(world)).close()
      await overwrite(world.files, `${DATA}/meta.properties.json`, Buffer.from(content))
      await expect(openDir(world)).rejects.toMatchObject({ code: 'DATA_DIR_INVALID' })
      await world.files.remove(`${DATA}/meta.properties.json`)
      await openDir(world)
    },
  )

  it('has one holder at a time', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await expect(openDir(world)).rejects.toMatchObject({ code: 'DATA_DIR_LOCKED' })
    await dir.close()
    await openDir(world)
  })

  it('is locked against a second holder on a real disk, too', async () => {
    const path = await mkdtemp(join(tmpdir(), 'tidemark-data-'))
    try {
      const options = { runtime: nodeRuntime(), tailCacheBytes: 1000, openFilesMax: 8, diskMinFreeBytes: 0 }
      const dir = await DataDir.open(path, options)
      await expect(DataDir.open(path, options)).rejects.toMatchObject({
        code: 'DATA_DIR_LOCKED',
        message: expect.stringContaining('this process'),
      })
      const log = await openOrders(dir)
      for (let i = 0; i < 20; i++) await put(log, `${i}${'x'.repeat(500)}`, { timestampMs: 1 })
      await dir.close()
      const again = await DataDir.open(path, options)
      expect(again.owner.wasCleanShutdown).toBe(true)
      expect((await contentOf(await openOrders(again))).map(([offset]) => offset)).toEqual(Array.from({ length: 20 }, (_, i) => i))
      await again.close()
    } finally {
      await rm(path, { recursive: true, force: true })
    }
  })

  it('reports a full disk if it cannot record the start', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    world.files.inject({ operation: 'write', code: 'ENOSPC', pathEnd: 'meta.properties.json.tmp' })
    await expect(dir.owner.claim(1)).rejects.toMatchObject({ code: 'DISK_FULL' })
  })

  it('reports that its path is a file or is not writable', async () => {
    const world = createWorld()
    await world.files.makeDirectory('/')
    await overwrite(world.files, DATA, Buffer.from('x'))
    await expect(openDir(world)).rejects.toMatchObject({ code: 'DATA_DIR_INVALID' })
    const other = createWorld()
    other.files.inject({ operation: 'makeDirectory', code: 'EACCES' })
    await expect(openDir(other)).rejects.toMatchObject({ code: 'DATA_DIR_INVALID', message: expect.stringContaining('EACCES') })
  })

  it('distinguishes a clean shutdown from a crash, and consumes the marker', async () => {
    const world = createWorld()
    await (await openDir(world)).close()
    const clean = await openDir(world)
    expect(clean.owner.wasCleanShutdown).toBe(true)
    const unclean = await openDir(crashed(world))
    expect(unclean.owner.wasCleanShutdown).toBe(false)
  })

  it('writes the marker last, so that a crash while closing is not a clean shutdown', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await put(await openOrders(dir), 'a')
    world.files.inject({ operation: 'rename', code: 'EIO', pathEnd: 'clean-shutdown.tmp' })
    await expect(dir.close()).rejects.toThrow()
    const again = await openDir(world)
    expect(again.owner.wasCleanShutdown).toBe(false)
    expect(await contentOf(await openOrders(again))).toEqual([[0, 'a']])
  })

  it('survives a power loss right after the first acknowledgement, including its own directory entry', async () => {
    const world = createWorld()
    await put(await openOrders(await openDir(world)), 'a')
    expect(await contentOf(await openOrders(await openDir(crashed(world))))).toEqual([[0, 'a']])
  })
})

describe('the logs of a data directory', () => {
  it('are listed with the ids of their topics', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await openOrders(dir)
    await dir.openLog({ topic: 'a-b.c', topicId: 'EEEEEEEEEEEEEEEEEEEEEE', partition: 12, config: configOf() })
    await overwrite(world.files, `${DATA}/topics/stray`, Buffer.from('x'))
    const present = await dir.presentLogs()
    expect(present.sort((a, b) => a.partition - b.partition)).toEqual([
      { topic: 'orders', partition: 0, topicId: TOPIC_ID },
      { topic: 'a-b.c', partition: 12, topicId: 'EEEEEEEEEEEEEEEEEEEEEE' },
    ])
  })

  it('are moved aside and kept when another topic takes the same name', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await put(await openOrders(dir), 'a')
    await dir.close()
    const again = await openDir(world)
    const anew = { topic: 'orders', topicId: 'EEEEEEEEEEEEEEEEEEEEEE', partition: 0 }
    const log = await again.openLog({ ...anew, config: configOf() })
    expect(log.logEndOffset).toBe(0)
    await put(log, 'b')
    const aside = `orders-0.${TOPIC_ID}-0.stray`
    expect((await world.files.list(`${DATA}/topics`)).sort()).toEqual(['orders-0', aside])
    const after = crashed(world)
    const late = await openDir(after)
    expect(await late.presentLogs()).toEqual(expect.arrayContaining([anew, { topic: 'orders', topicId: TOPIC_ID, partition: 0 }]))
    expect(await contentOf(await late.openLog({ ...anew, config: configOf() }))).toEqual([[0, 'b']])
    await late.close()
    await after.files.rename(`${DATA}/topics/orders-0`, `${DATA}/topics/orders-0.away`)
    await after.files.rename(`${DATA}/topics/${aside}`, `${DATA}/topics/orders-0`)
    expect(await contentOf(await openOrders(await openDir(after)))).toEqual([[0, 'a']])
  })

  it.each([
    ['damaged', 'CORRUPT_LOG', (files: MemoryFiles) => overwrite(files, `${PARTITION}/partition.json`, Buffer.from('{'))],
    [
      'missing beside data that the inventory does not list',
      'DATA_DIR_INVALID',
      (files: MemoryFiles) => files.remove(`${DATA}/replicas.json`).then(() => files.remove(`${PARTITION}/partition.json`)),
    ],
  ])('are refused when partition.json is %s', async (_, code, damage) => {
    const world = createWorld()
    const dir = await openDir(world)
    await put(await openOrders(dir), 'a')
    await dir.close()
    await damage(world.files)
    const again = await openDir(world)
    await expect(openOrders(again)).rejects.toMatchObject({ code })
    expect((await readWhole(world.files, `${PARTITION}/00000000000000000000.log`)).length).toBeGreaterThan(0)
    expect(await again.presentLogs()).toEqual([])
  })

  it('are opened once at a time', async () => {
    const dir = await openDir(createWorld())
    await openOrders(dir)
    await expect(openOrders(dir)).rejects.toThrow('a log is not opened twice')
  })

  it('are checkpointed over 50 s if many are due, and a shutdown does not wait for that', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    const open = (partition: number) => dir.openLog({ topic: 'orders', topicId: TOPIC_ID, partition, config: configOf() })
    const logs = await Promise.all(Array.from({ length: 50 }, (_, partition) => open(partition)))
    await Promise.all(logs.map((log) => put(log, 'a')))
    const dueAfter = async (ms: number): Promise<number> => {
      world.time.advance(ms)
      for (let turn = 0; turn < 30; turn++) await new Promise((resolve) => setImmediate(resolve))
      return logs.filter((log) => log.isCheckpointDue).length
    }
    expect([await dueAfter(60_000), await dueAfter(10_000), await dueAfter(30_000)]).toEqual([49, 39, 9])
    await dir.close()
    expect(world.time.timerCount).toBe(0)
    expect((await openDir(world)).owner.wasCleanShutdown).toBe(true)
  })

  it('are renamed immediately and durably on deletion, and removed after the delay', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await put(await openOrders(dir), 'a')
    await dir.deleteLog('orders', 0)
    expect(await world.files.list(`${DATA}/topics`)).toEqual([expect.stringMatching(/^orders-0\..+\.deleted$/)])
    expect((await openOrders(dir)).logEndOffset).toBe(0)
    world.time.advance(60_000)
    await new Promise((resolve) => setImmediate(resolve))
    expect(await world.files.list(`${DATA}/topics`)).toEqual(['orders-0'])
    await put(await dir.openLog({ topic: 'other', topicId: TOPIC_ID, partition: 0, config: configOf() }), 'a')
    await dir.deleteLog('other', 0)
    const next = await openDir(crashed(world))
    expect(await next.presentLogs()).toEqual([{ topic: 'orders', partition: 0, topicId: TOPIC_ID }])
  })

  it('can be deleted even with the longest name', async () => {
    const world = createWorld()
    const dir = await openDir(world)
    await dir.openLog({ topic: 'n'.repeat(249), topicId: TOPIC_ID, partition: 9999, config: configOf() })
    await dir.deleteLog('n'.repeat(249), 9999)
    expect(Math.max(...(await world.files.list(`${DATA}/topics`)).map((name) => name.length))).toBeLessThanOrEqual(255)
  })

  it('share a bounded number of open files, however many are written and read', async () => {
    const world = createWorld()
    const dir = await openDir(world, { openFilesMax: 4 })
    const logs = await Promise.all(
      Array.from({ length: 20 }, (_, partition) =>
        dir.openLog({
          topic: 't',
          topicId: TOPIC_ID,
          partition,
          config: configOf({ durability: partition % 2 === 0 ? 'fsync' : 'replicated' }),
        }),
      ),
    )
    let mostOpen = 0
    for (let round = 0; round < 5; round++) {
      await Promise.all(
        logs.map(async (log) => {
          log.append(batchOf([`${round}`]), { leaderEpoch: 0 })
          if (log.partition % 2 === 0) await log.flush()
          else await new Promise<void>((resolve) => log.setListener({ advanced: resolve, undone() {} }))
          mostOpen = Math.max(mostOpen, dir.openFileCount)
        }),
      )
    }
    for (const log of logs) expect(await contentOf(log)).toHaveLength(5)
    expect(mostOpen).toBeLessThanOrEqual(5)
    await dir.close()
    expect(world.files.openHandleCount).toBe(0)
  })

  it('roll at the same time with no more open files than there are logs', async () => {
    const dir = await openDir(createWorld(new MemoryFiles({ pause: () => new Promise((resolve) => setImmediate(resolve)) })), {
      openFilesMax: 2,
    })
    const open = (partition: number): ReturnType<DataDir['openLog']> =>
      dir.openLog({ topic: 'orders', topicId: TOPIC_ID, partition, config: configOf({ segmentBytes: 1000 }) })
    const logs = await Promise.all([0, 1].map(open))
    for (const log of logs) for (const value of ['a', 'b', 'c', 'd']) log.append(batchOf([value.repeat(600)]), { leaderEpoch: 0 })
    await Promise.all(logs.map((log) => log.flush()))
    expect(logs.map((log) => log.describe().segmentCount)).toEqual([4, 4])
  })

  it('are all written under constant load, also when there are more of them than open files', async () => {
    const dir = await openDir(createWorld(new MemoryFiles({ pause: () => new Promise((resolve) => setImmediate(resolve)) })), {
      openFilesMax: 2,
    })
    const open = (partition: number): ReturnType<DataDir['openLog']> =>
      dir.openLog({ topic: 'orders', topicId: TOPIC_ID, partition, config: configOf({ segmentBytes: 1e8 }) })
    const logs = await Promise.all([0, 1, 2].map(open))
    for (let round = 0; round < 500; round++) {
      for (const log of logs) log.append(batchOf(['x']), { leaderEpoch: 0 })
      await new Promise((resolve) => setImmediate(resolve))
    }
    for (const log of logs) expect(log.flushedOffset).toBeGreaterThan(0)
  })

  it('keep their newest batches in one bounded cache', async () => {
    const world = createWorld()
    const dir = await openDir(world, { tailCacheBytes: 5000 })
    const logs = await Promise.all([0, 1].map((partition) => dir.openLog({ topic: 't', topicId: TOPIC_ID, partition, config: configOf() })))
    for (let i = 0; i < 10; i++) for (const log of logs) await put(log, 'x'.repeat(400))
    expect(dir.tailCacheBytes).toBeLessThanOrEqual(5000)
    for (const log of logs) {
      expect(log.readCached(9, 10_000, 10)).toHaveLength(1)
      expect(log.readCached(0, 10_000, 10)).toBeUndefined()
      expect(log.readCached(10, 10_000, 10)).toEqual([])
    }
  })
})
