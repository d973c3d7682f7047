/** An unsent fetch response is charged for its batches, so it must not keep the rest of their produce requests in memory. */
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import { numbers, valuesIn } from '../cluster-support.ts'
import { TOPOLOGIES } from '../topologies.ts'

const LARGE = Buffer.alloc(200_000)

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('copies small cached batches that arrived with the large batches of another topic', async () => {
    const cluster = await deploy()
    await cluster.createTopic('small', { partitions: 1 })
    await cluster.createTopic('large', { partitions: 2 })
    const producer = cluster.tm.producer({ linger: 0 })
    const large = [0, 1].map((partition) => ({ partition, value: LARGE }))
    for (const value of numbers(10)) await Promise.all([producer.send('small', { value }), producer.send('large', large)])
    const responses = vi.spyOn(logService.fetchStream, 'responseSerialize')
    onTestFinished(() => responses.mockRestore())
    expect(await valuesIn(cluster.tm, 'small')).toEqual(numbers(10))
    const batches = responses.mock.calls.flatMap(([{ partitions }]) => partitions.flatMap((result) => result.batches))
    expect(batches).not.toEqual([])
    expect(Math.max(...batches.map(({ buffer }) => buffer.byteLength))).toBeLessThan(LARGE.length)
  })
})
