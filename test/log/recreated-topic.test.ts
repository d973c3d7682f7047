/** A topic is deleted and recreated with the same name, so the new log reuses the paths of the old one. */
import { expect, it } from 'vitest'
import type { DataDir } from '../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { configOf, contentOf, crashed, createWorld, openDir, put } from './support.ts'

const [OLD, NEW] = ['AAAAAAAAAAAAAAAAAAAAAA', 'BBBBBBBBBBBBBBBBBBBBBB']

function open(dir: DataDir, topicId: string, topic = 'orders'): Promise<PartitionLog> {
  return dir.openLog({ topic, topicId, partition: 0, config: configOf() })
}

it('keeps its records separate from an old log that was being read during deletion', async () => {
  let renaming = async (): Promise<void> => {}
  const world = createWorld(new MemoryFiles({ pause: (operation) => (operation === 'rename' ? renaming() : Promise.resolve()) }))
  const first = await openDir(world)
  await put(await open(first, OLD), 'old')
  await first.close()
  const dir = await openDir(world)
  const old = await open(dir, OLD)
  let outcome = ''
  renaming = async () => {
    renaming = async () => {}
    outcome = await old.read(0, 1000, 1).then(
      () => 'read',
      (error) => error.code,
    )
  }
  await dir.deleteLog('orders', 0)
  expect(outcome).toBe('UNKNOWN_TOPIC_ID')
  await put(await open(dir, NEW), 'new')
  const after = await open(await openDir(crashed(world)), NEW)
  expect(await contentOf(after)).toEqual([[0, 'new']])
})

it('does not receive a checkpoint of the previous log', async () => {
  const world = createWorld()
  const dir = await openDir(world)
  // Only a few checkpoints run at a time. Occupy those slots with other logs first.
  for (const topic of ['a', 'b', 'c', 'd']) await put(await open(dir, OLD, topic), 'other')
  const old = await open(dir, OLD)
  for (const value of ['0', '1', '2']) await put(old, value)
  await old.deleteRecordsBefore(2)
  await put(old, '3')
  world.time.advance(61_000)
  await dir.deleteLog('orders', 0)
  await put(await open(dir, NEW), 'new')
  for (let turn = 0; turn < 100; turn++) await new Promise(setImmediate)
  const after = await open(await openDir(crashed(world)), NEW)
  expect(await contentOf(after)).toEqual([[0, 'new']])
})
