/** A record that was redriven for one group stays that group's own in a mirror. */
import { describe, expect, it } from 'vitest'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { mirrorPair } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy)]

  it.each([
    ['plain', 'failed'],
    ['compressed', 'x'.repeat(100_000)],
    ['quoting', 'a value that mentions tidemark-dead-topic'],
  ])('only the group of a redrive gets a %s copy', async (topic, value) => {
    const { mirrors, create, write, untilCopied } = await mirrorPair(from(), to(), topic, { 'max.message.bytes': '50000' })
    const { deadLetters } = from().tm.admin.queues
    await from().tm.producer({ compression: 'gzip' }).send(topic, { value })
    for await (const job of from().tm.queue(topic, { group: 'mail' }).receive()) {
      await job.reject('failed')
      break
    }
    await expect.poll(() => deadLetters.redrive({ topic, group: 'mail' })).toMatchObject({ count: 1 })
    await write('last')
    await create()
    await untilCopied()

    async function offsetsOf(jobs: AsyncIterable<{ readonly offset: bigint; ack?(): Promise<unknown> }>): Promise<bigint[]> {
      const offsets: bigint[] = []
      for await (const job of jobs) {
        offsets.push(job.offset)
        await job.ack?.()
        if (job.offset === 2n) break
      }
      return offsets
    }
    const { tm } = to()
    expect(await offsetsOf(tm.queue(topic, { group: 'billing' }).receive())).toEqual([0n, 2n])
    expect(await offsetsOf(tm.queue(topic, { group: 'mail' }).receive())).toEqual([0n, 1n, 2n])
    expect(await offsetsOf(tm.consumer(topic, { group: 'audit', start: 'earliest' }))).toEqual([0n, 2n])
    await mirrors.pause(topic).then(() => mirrors.resume(topic))
    await write('after a new session')
    await untilCopied()
  })
})
