import { beforeEach, expect, it, vi } from 'vitest'
import { Linger } from '../../client/producer/sender.ts'
import { BatchBuffers } from '../../client/producer/batch-buffers.ts'
import { PartitionQueue } from '../../client/producer/partition-queue.ts'
import { VirtualTime } from '../sim/virtual-time.ts'

const LINGER_MS = 10
const record = { key: null, value: Buffer.alloc(10), headers: [], timestampMs: 0, partition: undefined, sizeBytes: 50 }

let time: VirtualTime
let linger: Linger
const due = vi.fn<() => void>()

beforeEach(() => {
  time = new VirtualTime()
  due.mockClear()
  linger = new Linger(time, LINGER_MS, due)
})

/** Returns a queue whose open batch was created at the current time. */
function fill(queue = new PartitionQueue('t', 0, 5, new BatchBuffers())): PartitionQueue {
  queue.openNext(1000, time.monotonic()).append(record, undefined, 0)
  return queue
}

it('a batch behind an in-flight batch does not trigger the linger timer until the response arrives', async () => {
  const queue = fill()
  const first = queue.take('none')
  fill(queue)
  linger.arm([queue], time.monotonic())
  await time.advance(10 * LINGER_MS)
  expect(due).not.toHaveBeenCalled()
  queue.acknowledged(first)
  linger.arm([queue], time.monotonic())
  await time.advance(1)
  expect(due).toHaveBeenCalledOnce()
})

it('a batch that becomes sendable is not delayed by the linger time of a newer batch', async () => {
  const older = fill()
  older.pauseCount++
  await time.advance(5)
  const younger = fill()
  linger.arm([older, younger], time.monotonic())
  older.pauseCount--
  linger.arm([older, younger], time.monotonic())
  await time.advance(LINGER_MS - 5)
  expect(due).toHaveBeenCalledOnce()
})
