import { describe, expect, it } from 'vitest'
import { readProducerId } from '../../protocol/records/batch-header.ts'
import { BatchBuffers } from '../../client/producer/batch-buffers.ts'
import { PartitionQueue, type ProducerBatch } from '../../client/producer/partition-queue.ts'
import { SendGroup } from '../../client/producer/send-group.ts'

const BATCH_BYTES = 10_000

function recordOf(letter: string) {
  const value = Buffer.alloc(6000, letter)
  return { key: null, value, headers: [], timestampMs: 0, partition: undefined, sizeBytes: value.length + 100 }
}

function createQueue() {
  const buffers = new BatchBuffers()
  const queue = new PartitionQueue('t', 0, 16, buffers)
  /** Creates a one-record batch and marks it as in flight. */
  const next = (letter: string): ProducerBatch => {
    queue.openNext(BATCH_BYTES, 0).append(recordOf(letter), undefined, 0)
    return queue.take('none')
  }
  // The queue learns the batch size from the first batch.
  next('x')
  return { queue, next }
}

describe('a batch buffer', () => {
  it('is reused only after its batch is acknowledged', () => {
    const { queue, next } = createQueue()
    const [a, b] = [next('a'), next('b')]
    expect(b.builder.buffer).not.toBe(a.builder.buffer)
    const content = Buffer.from(b.bytes as Buffer)
    queue.acknowledged(a)
    const c = next('c')
    expect(c.builder.buffer).toBe(a.builder.buffer)
    expect(b.bytes).toEqual(content)
    expect(next('d').builder.buffer).not.toBe(b.builder.buffer)
  })

  it('is not reused after a retry, because the first attempt may still be in transit', () => {
    const { queue, next } = createQueue()
    const a = next('a')
    queue.putBack(a)
    expect(queue.take('none')).toBe(a)
    queue.acknowledged(a)
    expect(next('b').builder.buffer).not.toBe(a.builder.buffer)
  })
})

describe('a batch that is resent with a new producer id', () => {
  it('does not modify its previous bytes, which may still be in transit', () => {
    const { queue, next } = createQueue()
    queue.identity = { id: 1, epoch: 0, nextSequence: 0, isKnown: true }
    const batch = next('a')
    const before = batch.bytes as Buffer
    const content = Buffer.from(before)
    queue.putBack(batch)
    queue.identity = { id: 2, epoch: 0, nextSequence: 0, isKnown: true }
    expect(queue.take('none')).toBe(batch)
    expect(before).toEqual(content)
    expect(readProducerId(batch.bytes as Buffer)).toBe(2)
  })
})

it('a batch of sent and enqueued records returns each record with its own send for repartitioning', () => {
  const batch = createQueue().queue.openNext(BATCH_BYTES, 0)
  const [one, many] = [new SendGroup(1, true), new SendGroup(3, false)]
  const senders = [undefined, one, undefined, many, undefined]
  for (const group of senders) batch.append(smallRecord, group, group === many ? 2 : 0)
  const taken = batch.takeRecords()
  expect(taken.map(({ group }) => senders.indexOf(group))).toEqual([0, 1, 0, 3, 0])
  expect(taken.map(({ index }) => index)).toEqual([0, 0, 0, 2, 0])
})

const smallRecord = { key: null, value: Buffer.alloc(10), headers: [], timestampMs: 0, partition: undefined, sizeBytes: 50 }

/** A queue that always has a batch to send. */
function createFullQueue(): { queue: PartitionQueue; fill: () => number } {
  const queue = new PartitionQueue('t', 0, 16, new BatchBuffers())
  const fill = (): number => {
    for (;;) {
      queue.openNext(1000, 0).append(smallRecord, undefined, 0)
      queue.closeOpen()
      if (!queue.isSendable(0, 0)) return queue.inFlight.length
      queue.take('none')
    }
  }
  return { queue, fill }
}

it('the in-flight limit halves after each failure, down to one, and grows again with acknowledgements', () => {
  const { queue, fill } = createFullQueue()
  expect(fill()).toBe(16)
  for (const expected of [8, 4, 2, 1, 1]) {
    for (const batch of [...queue.inFlight].reverse()) queue.putBack(batch)
    queue.recovered()
    expect(fill()).toBe(expected)
  }
  let acknowledgedCount = 0
  while (fill() < 16) {
    queue.acknowledged(queue.inFlight[0] as (typeof queue.inFlight)[number])
    acknowledgedCount++
  }
  expect(acknowledgedCount).toBe(8 * 15)
})
