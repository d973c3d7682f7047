/** Records pass through plain gRPC, which a client uses when it cannot open a direct stream. */
import { expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { ProxiedNode } from '../proxied-node.ts'

/** Starts a node behind a proxy that refuses direct streams, so that clients use gRPC. */
async function startGrpcNode(): Promise<ProxiedNode> {
  const node = await ProxiedNode.start()
  node.proxy.isDirectRefused = true
  return node
}

it('a node sends large and small batches intact and in order', async () => {
  await using node = await startGrpcNode()
  await using tm = await connect(node.proxy.address)
  await tm.admin.createTopic('t', { partitions: 1 })
  const values = Array.from({ length: 60 }, (_, n) => String(n).repeat(n % 3 === 0 ? 40_000 : 5))
  // Send the records separately, so that each has its own batch.
  for (const value of values) await tm.producer({ batchBytes: 100 }).send('t', { value })
  for (const fetchBytes of ['16MiB', '100KiB', '1B']) {
    const read: (string | undefined)[] = []
    for await (const { value } of tm.consumer('t', { start: 'earliest', end: 'now', fetchBytes })) read.push(value?.toString())
    expect(read).toEqual(values)
  }
})

it('S22 a producer sends batches intact while it reuses their buffers', async () => {
  await using node = await startGrpcNode()
  await using tm = await connect(node.proxy.address)
  await tm.admin.createTopic('t', { partitions: 3 })
  const producer = tm.producer({ batchBytes: 20_000 })
  await producer.send('t', { value: 'first', partition: 0 })
  const values = Array.from({ length: 300 }, (_, n) => String(n).repeat(n % 5 === 0 ? 4000 : 5))
  // Successive batches reuse the same few buffers.
  for (let from = 0; from < values.length; from += 20)
    await Promise.all(values.slice(from, from + 20).map((value, n) => producer.send('t', { value, partition: n % 3 })))
  const read: (string | undefined)[] = []
  for await (const { value } of tm.consumer('t', { start: 'earliest', end: 'now' })) read.push(value?.toString())
  expect(read).toHaveLength(1 + values.length)
  expect(new Set(read)).toEqual(new Set(['first', ...values]))
})
