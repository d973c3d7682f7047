/** Dead letters whose topic, or whose dead-letter topic, has transactions. */
import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { Originals } from '../../../broker/queues/dead-letters/originals.ts'
import type { CreateTopicOptions, QueueName, Tidemark } from '../../../client/index.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { lettersOf, numbered, rejectAll } from '../dead-letters/support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { finish, read } from './reader-support.ts'
import { RawTransaction } from './support.ts'

const { append } = Originals.prototype

afterEach(() => void vi.restoreAllMocks())

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } } })
    tm = cluster.tm
    return () => cluster.close()
  })

  /** A queue with four dead letters, whose originals were written in a transaction. */
  async function failed(topic: string, options: CreateTopicOptions = {}): Promise<{ queue: QueueName; tx: RawTransaction }> {
    await cluster.createTopic(topic, { partitions: 1, ...options })
    const tx = await RawTransaction.begin(cluster)
    await tx.send(topic, numbered(4))
    await finish(cluster, topic, tx, 'commit')
    const queue = { topic, group: 'g' }
    await rejectAll(tm, queue)
    return { queue, tx }
  }

  it('an interrupted redrive finds its batch behind an open transaction, and does not write it again', async () => {
    const { queue, tx } = await failed('interrupted')
    const { deadLetters } = tm.admin.queues
    await tx.send('interrupted', ['open'])
    const appends = vi.spyOn(Originals.prototype, 'append').mockImplementationOnce(async function (this: Originals, ...request) {
      await append.apply(this, request)
      throw new TidemarkError('INTERNAL', 'the response was lost', { outcome: 'indeterminate' })
    })
    await expect(deadLetters.redrive(queue)).rejects.toThrow('the response was lost')
    expect(await deadLetters.drop(queue)).toMatchObject({ count: 0 })
    expect(appends).toHaveBeenCalledOnce()
    await finish(cluster, 'interrupted', tx, 'abort')
    expect(await read(tm, 'interrupted')).toHaveLength(8)
  })

  it('in a compacted topic, only a committed record supersedes a dead letter, and an open one delays the redrive', async () => {
    const { queue, tx } = await failed('table', { configs: { 'cleanup.policy': 'compact' } })
    const { deadLetters } = tm.admin.queues
    await tx.send('table', [{ key: 'k0', value: 'aborted' }])
    await finish(cluster, 'table', tx, 'abort')
    await tx.send('table', [{ key: 'k1', value: 'newer' }])
    expect(await deadLetters.redrive(queue, { key: 'k0' })).toMatchObject({ count: 1 })

    const appends = vi.spyOn(Originals.prototype, 'append')
    const redriving = deadLetters.redrive(queue)
    await expect
      .poll(() => appends.mock.settledResults[0])
      .toMatchObject({ type: 'rejected', value: { code: 'BUSY', message: expect.stringContaining('open transaction') } })
    await finish(cluster, 'table', tx, 'commit')
    expect(await redriving).toMatchObject({ count: 2, skipped: { superseded: 1 } })
    expect((await read(tm, 'table')).slice(4).sort()).toEqual(['0', '2', '3', 'newer'])
  })

  it('lists the dead letters up to an open transaction in the dead-letter topic', async () => {
    const { queue, tx } = await failed('listed')
    await tx.send('listed.g.dead', ['open'])
    await tm.producer().send('listed', { value: 'later' })
    await rejectAll(tm, queue)
    expect(await lettersOf(tm, queue)).toHaveLength(4)
    await finish(cluster, 'listed.g.dead', tx, 'abort')
    expect(await lettersOf(tm, queue)).toHaveLength(5)
    expect(await tm.admin.queues.deadLetters.redrive(queue)).toMatchObject({ count: 5 })
    expect(await lettersOf(tm, queue)).toEqual([])
  })
})
