/** `backlog.max.records` in a long backlog with transaction markers. */
import { describe, expect, it } from 'vitest'
import { TOPOLOGIES } from '../topologies.ts'
import { numbers, useLimited } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const limited = useLimited(deploy)

  it('admits records up to the limit', async () => {
    const topic = await limited('large', 11, 0)
    for (const id of numbers(10))
      await topic.cluster.tm.transaction((tx) => tx.send(topic.name, { value: id.padEnd(150_000), partition: 0 }))
    await topic.untilBacklog(10)
    await topic.finish(3)
    await topic.untilBacklog(7)
    expect((await topic.post()).status).toBe(200)
  })
})
