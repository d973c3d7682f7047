/** Which concurrent writes share a batch. */
import { expect, it } from 'vitest'
import { FULL_ACCESS, NODE_ACCESS } from '../../../broker/access/access.ts'
import type { RequestContext } from '../../../broker/access/request-context.ts'
import { type SharedWrite, writeShared } from '../../../broker/records/operations/shared-writes.ts'
import type { NewRecord } from '../../../broker/records/topic-writer.ts'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'

const topicOf = (topicId: string, backlogMaxRecords = Number.POSITIVE_INFINITY) =>
  ({ topicId, config: { backlogMaxRecords } }) as TopicMetadata
const contextOf = (fields: Partial<RequestContext> = {}) => ({ access: FULL_ACCESS, clientId: 'app', ...fields }) as RequestContext
const recordOf = (bytes = 1): NewRecord => ({ key: null, value: Buffer.alloc(bytes), headers: [], partition: undefined, timestampMs: 0 })

/** `write` resolves with the offsets of its records, and `sizes` has the number of records in each write of the log. */
function setUp() {
  const [node, sizes] = [{}, [] as number[]]
  let offset = 0
  const writer: SharedWrite['writer'] = {
    async write(records) {
      sizes.push(records.length)
      return records.map(() => ({ partition: 0, offset: offset++, error: undefined }))
    },
  }
  const write = async (fields: Partial<SharedWrite> = {}, on = node) =>
    (await writeShared(on, { context: contextOf(), topic: topicOf('a'), writer, records: [recordOf()], retryMs: 0, ...fields })).map(
      (written) => written.offset,
    )
  return { write, sizes }
}

it('combines concurrent writes, and gives each the results of its own records', async () => {
  const { write, sizes } = setUp()
  const writes = [write(), write({ records: [] }), write({ records: [recordOf(), recordOf()] }), write()]
  expect(await Promise.all(writes)).toEqual([[0], [], [1, 2], [3]])
  expect(await write()).toEqual([4])
  expect(sizes).toEqual([4, 1])
})

it.each<[string, Partial<SharedWrite>]>([
  ['another topic', { topic: topicOf('b') }],
  ['another principal', { context: contextOf({ access: NODE_ACCESS }) }],
  ['another client id', { context: contextOf({ clientId: 'other' }) }],
  ['a backlog limit', { topic: topicOf('a', 10) }],
  ['a delayed record', { records: [{ ...recordOf(), due: { atMs: 1, delayMs: 1 } }] }],
  ['a large record', { records: [recordOf(64 * 1024)] }],
])('does not combine a write with one that has %s', async (_, fields) => {
  const { write, sizes } = setUp()
  await Promise.all([write(), write(fields)])
  expect(sizes).toEqual([1, 1])
})

it('does not combine the writes of two nodes in one process', async () => {
  const { write, sizes } = setUp()
  await Promise.all([write(), write({}, {})])
  expect(sizes).toEqual([1, 1])
})
