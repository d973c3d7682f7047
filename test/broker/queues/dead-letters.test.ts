/** Which record is copied to the dead-letter topic. The node is the leader of the record's partition. */
import { expect, it } from 'vitest'
import { METHODS } from '../../../broker/api/methods.ts'
import type { Broker } from '../../../broker/broker.ts'
import { DeadLetterWriter } from '../../../broker/queues/dead-letters/writer.ts'
import { ReadMemory } from '../../../broker/limits/read-memory.ts'
import { Router } from '../../../broker/records/router.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { patchBatch } from '../../../protocol/records/batch-header.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { batchOf } from '../../log/support.ts'

const PLACE = { group: 'mailers', topicId: 'AAAAAAAAAAAAAAAAAAAAAA', partition: 0 }
const JOBS = { queueId: PLACE, leaderEpoch: 3, jobs: [{ offset: 7, attempts: 5, reason: 'no' }] }
const UNUSED_JOURNAL = { begin: () => expect.unreachable(), written: () => expect.unreachable(), refused: () => expect.unreachable() }
const COPIED = new TidemarkError('BUSY')

/**
 * Creates a dead-letter writer whose partition has a record at offset 7 in the given leader epoch. Creating the dead-letter topic always
 * fails, so that error shows that the record was found.
 */
function lettersWith({ epoch = 3, stableOffset = 8, isKnown = true }): DeadLetterWriter {
  const batch = batchOf(['x'])
  patchBatch(batch, 0, 7, epoch)
  const log = { logStartOffset: 0, readCached: () => undefined, read: () => Promise.resolve([batch]) }
  const partition = {
    stableOffset,
    log,
    records: log,
    checkLeadership() {},
    checkWatermarkKnown() {
      if (!isKnown) throw new TidemarkError('OFFSET_NOT_AVAILABLE')
    },
  }
  const topic = { name: 'jobs', topicId: PLACE.topicId, partitions: [{ leader: 1, replicas: [1] }], configs: {} }
  const image = { topics: new Map([['jobs', topic]]), topicNamesById: new Map([[PLACE.topicId, 'jobs']]) }
  const view = { image, subscribe: () => () => {} } as unknown as MetadataView
  return new DeadLetterWriter({
    view,
    router: new Router({
      nodeId: 1,
      sessionTimeoutMs: 0,
      runtime: nodeRuntime(),
      view,
      catchUp: { ensurePartitions: async () => {} },
      connect: () => expect.unreachable(),
      methods: METHODS,
      runLocally: () => expect.unreachable(),
    }),
    time: { atMost: () => 0 },
    readMemory: new ReadMemory(1024 * 1024, nodeRuntime()),
    partitions: { find: () => partition },
    controller: { send: () => Promise.reject(COPIED) },
  } as unknown as Broker)
}

it('a record is copied when its leader has it', async () => {
  await expect(lettersWith({}).copy(JOBS, UNUSED_JOURNAL)).rejects.toBe(COPIED)
})

it.each([{ stableOffset: 7 }, { isKnown: false }])(
  'a record does not count as deleted while its leader cannot confirm that: %o',
  async (partition) => {
    await expect(lettersWith(partition).copy(JOBS, UNUSED_JOURNAL)).rejects.toMatchObject({ code: 'OFFSET_NOT_AVAILABLE', retriable: true })
  },
)

it('a record that replaced a lost record is not copied in its place', async () => {
  await expect(lettersWith({ epoch: 4 }).copy(JOBS, UNUSED_JOURNAL)).resolves.toBeUndefined()
})
