/** Simulates a power loss at every file system call while a file of the aborted index is written, rebuilt and deleted. */
import { expect, it } from 'vitest'
import { ENTRIES_PER_FILE } from '../../log/transactions/aborted-index.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { configOf, createWorld, openDir, openOrders, PARTITION } from '../log/support.ts'
import { committedRecords, TransactionWriter } from '../log/transaction-support.ts'
import { streamOf } from '../support/random.ts'
import { imagesOf } from './images.ts'

const CONFIG = configOf({ segmentBytes: 1 << 20, indexIntervalBytes: 1 << 16, fileDeleteDelayMs: 0 })

it('hides aborted records after a crash while a file of the aborted index is written, rebuilt or deleted', async () => {
  const chance = streamOf(1, 'images')
  const images = new Map<string, MemoryFiles>()
  let isWatched = false
  const files: MemoryFiles = new MemoryFiles({
    pause: async () => {
      if (isWatched) for (const image of imagesOf(files, 3, chance)) images.set(image.files.digest(), image.files)
    },
  })
  const abortedCount = async (): Promise<number> => (await files.list(PARTITION)).filter((name) => name.endsWith('.aborted')).length
  const dir = await openDir(createWorld(files))
  const writer = new TransactionWriter(await openOrders(dir, CONFIG))
  writer.transaction(1, 'first', true)
  for (let count = 0; count < ENTRIES_PER_FILE + 2; count++) writer.transaction(1, 'aborted', false)
  const lastOffset = writer.write(1, 'last')
  writer.end(1, true)
  writer.write(1, 'truncated')
  await writer.log.flush()

  isWatched = true
  await writer.log.checkpoint()
  const { log } = await dir.truncateLog(writer.log, lastOffset + 2)
  expect(await abortedCount()).toBe(1)
  await log.deleteRecordsBefore(lastOffset - 2)
  await log.checkpoint()
  expect(await abortedCount()).toBe(0)

  expect(images.size).toBeGreaterThan(30)
  for (const image of images.values()) {
    const recovered = await openOrders(await openDir(createWorld(image)), CONFIG)
    const values = (await committedRecords(recovered)).map(({ value }) => value)
    expect(values).toEqual(recovered.logStartOffset === 0 ? ['first', 'last'] : ['last'])
  }
})
