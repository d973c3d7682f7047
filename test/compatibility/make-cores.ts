/** Writes `cores.tar.gz` into the given directory. `stored-cores.test.ts` describes its contents. */
import { setTimeout } from 'node:timers/promises'
import type { Tidemark } from '../../client/index.ts'
import { makeFixture } from './pack-fixture.ts'

async function fill(tm: Tidemark, address: string): Promise<unknown> {
  while (!(await fetch(`http://${address}/healthz`)).ok) await setTimeout(100)
  await tm.admin.createTopic('orders', { partitions: 4 })
  await using producer = tm.producer()
  for (const partition of [0, 1, 2, 3]) await producer.send('orders', { partition, value: `${partition}` })
  return { replicas: (await tm.admin.describeTopic('orders')).partitions.map(({ replicas }) => replicas) }
}

await makeFixture('cores', fill, 4)
