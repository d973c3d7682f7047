/** Writes to the tiered topic, and reads its records back from the archive. */
import { TidemarkError } from '../../../client/index.ts'
import { pick } from '../../support/random.ts'
import { endingOf } from '../client-process.ts'
import type { Seen } from '../history.ts'
import { TIERED_TOPIC, TIERED_VALUE_BYTES } from './topics.ts'
import { repeat, valueOf, type WorkloadContext } from './workload.ts'

const KEYS = 20
const WRITE_EVERY_MS = 200
const READ_EVERY_MS = 3000
const READ_RECORDS = 30

export function writeTiered(context: WorkloadContext): Promise<void> {
  const { tm, history, process } = context
  const producer = tm.producer()
  return repeat(context, WRITE_EVERY_MS, async (id) => {
    const value = `${process}:${id}`
    history.write({ op: 'send', type: 'invoke', id, value })
    try {
      const record = { key: `k${id % KEYS}`, value: value.padEnd(TIERED_VALUE_BYTES) }
      const { partition, offset } = await producer.send(TIERED_TOPIC, record)
      history.write({ op: 'send', type: 'ok', id, at: [partition, Number(offset)] })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      history.write({ op: 'send', type: endingOf(error), id, error: error.code })
    }
  })
}

/** Reads short ranges that start at random offsets below the local log. Each read has its own `epoch` in the history. */
export function readArchive(context: WorkloadContext): Promise<void> {
  const { tm, history, stop, chance } = context
  const read = async (epoch: number): Promise<void> => {
    const { topics } = await tm.admin.archive.status({ topics: [TIERED_TOPIC], signal: stop })
    const tiered = topics.flatMap(({ partitions }) => partitions).filter(({ localStartOffset }) => localStartOffset > 0n)
    if (tiered.length === 0) return
    const { partition, localStartOffset } = pick(chance, tiered)
    const start = Math.floor(chance() * Number(localStartOffset))
    history.write({ op: 'take', at: [partition, start], epoch })
    const range = { start: { offset: () => BigInt(start) }, end: { offset: () => BigInt(start + READ_RECORDS) } }
    const consumer = tm.consumer(TIERED_TOPIC, { ...range, partitions: [partition], fetchBytes: '64KiB', signal: stop })
    for await (const { messages } of consumer.batches()) {
      history.write({ op: 'poll', partition, epoch, records: messages.map((message): Seen => [Number(message.offset), valueOf(message)]) })
      history.write({ op: 'archive-read', records: messages.filter(({ offset }) => offset < localStartOffset).length })
    }
  }
  return repeat(context, READ_EVERY_MS, read, 1)
}
