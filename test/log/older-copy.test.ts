/** The inventory reveals a partition directory that was replaced by an older copy. */
import { expect, it } from 'vitest'
import { readTree, writeTree } from '../damage/tree.ts'
import { crashed, createWorld, openDir, openOrders, PARTITION, put, readWhole, DATA, type TestWorld } from './support.ts'

async function commit(world: TestWorld, value: string) {
  const dir = await openDir(world)
  const log = await openOrders(dir)
  log.noteCommitted((await put(log, value)) + 1)
  return dir
}

async function lossAfterRestart(world: TestWorld): Promise<string | undefined> {
  const dir = await openDir(world)
  return dir.inventory.lossOf(await openOrders(dir))
}

it.each(['a clean shutdown', 'a checkpoint and a crash'])('an older copy is a known loss after %s', async (stop) => {
  const world = createWorld()
  await (await commit(world, 'a')).close()
  const copy = await readTree(world.files, PARTITION)
  const dir = await commit(world, 'b')
  if (stop === 'a clean shutdown') await dir.close()
  const savedInventory = async (): Promise<string> => {
    world.time.advance(60_000)
    return String(await readWhole(world.files, `${DATA}/replicas.json`))
  }
  await expect.poll(savedInventory).toContain('"endOffset":2')
  const after = crashed(world, () => true)
  await after.files.removeTree(PARTITION)
  await writeTree(after.files, PARTITION, copy)
  expect(await lossAfterRestart(after)).toContain('ended at offset 1, but had reached 2')
})

it('a truncation of committed records is not a loss, even if a crash follows at once', async () => {
  const world = createWorld()
  for (const value of ['a', 'b']) await (await commit(world, value)).close()
  const dir = await openDir(world)
  await dir.truncateLog(await openOrders(dir), 1)
  expect(await lossAfterRestart(crashed(world))).toBeUndefined()
})

it('the only replica saves its committed offset a second after a commit, without a checkpoint', async () => {
  const world = createWorld()
  await (await commit(world, 'a')).close()
  const copy = await readTree(world.files, PARTITION)
  const log = await openOrders(await openDir(world))
  log.noteCommitted((await put(log, 'b')) + 1, true)
  world.time.advance(1000)
  await expect.poll(async () => String(await readWhole(world.files, `${DATA}/replicas.json`))).toContain('"endOffset":2')
  const after = crashed(world, () => true)
  await after.files.removeTree(PARTITION)
  await writeTree(after.files, PARTITION, copy)
  expect(await lossAfterRestart(after)).toContain('ended at offset 1, but had reached 2')
})
