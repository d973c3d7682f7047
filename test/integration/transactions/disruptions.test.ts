/** Exactly-once processing on a secured cluster while permissions are revoked and coordinators load. */
import { beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { PartitionShardLog } from '../../../broker/coordinator/shard-log.ts'
import type { Tidemark, Transaction } from '../../../client/index.ts'
import { type Deployment, SECURED_CLUSTER } from '../topologies.ts'
import { InterceptedClient } from './intercepted-client.ts'
import { committedValues } from './support.ts'

type Handler = (record: { readonly value: Buffer | null }, context: { readonly tx: Transaction }) => Promise<void>

const delivery = 'effectively-once'

const PROCESSORS = {
  group: (tm: Tidemark, name: string, signal: AbortSignal, handler: Handler) =>
    tm.consumer(name, { group: name, start: 'earliest', delivery, signal, sessionTimeout: '3s' }).run(handler),
  queue: (tm: Tidemark, name: string, signal: AbortSignal, handler: Handler) =>
    tm.queue(name, { group: name }).work(handler, { delivery, signal, lease: '2s', onError: () => {} }),
}

let cluster: Deployment
beforeAll(async () => {
  cluster = await SECURED_CLUSTER.deploy({ shared: true, settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } } })
  return () => cluster.close()
})

it('waits for a coordinator that is still loading', async () => {
  await cluster.createTopic('early', { partitions: 2 })
  const loaded = Promise.withResolvers<void>()
  const replay = vi.spyOn(PartitionShardLog.prototype, 'replay').mockImplementation(async function (this: PartitionShardLog, ...given) {
    await loaded.promise
    return this.replay(...given)
  })
  onTestFinished(() => replay.mockRestore())
  const watched = new InterceptedClient(cluster)
  watched.intercept = (_, send) =>
    send().catch((error: { code: string }) => {
      if (error.code !== 'COORDINATOR_LOAD_IN_PROGRESS') throw error
      replay.mockRestore()
      loaded.resolve()
      throw error
    })
  const records = [0, 1].map((partition) => ({ partition, value: 'early' }))
  await Promise.all([loaded.promise, watched.tm.transaction((tx) => tx.send('early', records))])
  expect(await committedValues(cluster.admin, 'early')).toEqual(['early', 'early'])
})

it.for(Object.entries(PROCESSORS))(
  'a %s that loses its permission in a handler writes no result, and a successor writes one',
  async ([name, process]) => {
    const output = `${name}-out`
    await Promise.all([name, output].map((topic) => cluster.createTopic(topic, { partitions: 1 })))
    await cluster.tm.producer().send(name, { value: 'job' })
    const revoked = { operation: 'read', group: name } as const
    const { token } = await cluster.createUser(name, [revoked, { operation: 'all', topic: '*' }])
    const stop = new AbortController()
    const first = process(await cluster.connect({ auth: { token } }), name, stop.signal, async (_, { tx }) => {
      await tx.send(output, { value: 'revoked' })
      await cluster.admin.admin.rules.remove([{ user: name, ...revoked }])
      await cluster.untilInSync()
    })
    await expect(first).rejects.toMatchObject({ code: 'GROUP_AUTHORIZATION_FAILED' })
    const second = process(cluster.tm, name, stop.signal, (_, { tx }) => tx.send(output, { value: 'successor' }))
    await expect.poll(() => committedValues(cluster.admin, output)).toEqual(['successor'])
    stop.abort()
    await second
  },
)
