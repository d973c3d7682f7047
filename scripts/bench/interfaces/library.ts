/** The drivers of the client library, and of routes, which compete with a copy loop in the library. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Cell, countValues, DELAY_SECONDS, FILTER, type Interface, inLanes, repeat, times, transactionTopics } from './cell.ts'

const ROUTE_POLL_MS = 10

export const sizeOfMessage = ({ raw }: { readonly raw: Buffer | null }): number | undefined => raw?.length

async function send(cell: Cell, options: { readonly delay?: number } = {}): Promise<void> {
  await using producer = cell.tm.producer()
  const records = times(cell.batchSize, () => ({ value: cell.value, ...options }))
  await inLanes(cell, () => repeat(cell, () => producer.send(cell.topic, records).then(() => records.length)))
}

async function read(cell: Cell, filter: readonly string[] = []): Promise<void> {
  for await (const { messages } of cell.tm.consumer(cell.topic, { start: 'earliest', filter }).batches()) {
    cell.meter.add(countValues(cell, messages, sizeOfMessage))
    if (cell.meter.isOver) break
  }
}

async function consumeInGroup(cell: Cell): Promise<void> {
  const { tm, topic, group, meter } = cell
  for await (const message of tm.consumer(topic, { group, start: 'earliest' })) {
    meter.add(countValues(cell, [message], sizeOfMessage))
    if (!cell.isBulk || meter.isOver) await message.commit()
    if (meter.isOver) break
  }
}

async function work(cell: Cell): Promise<void> {
  const { tm, topic, group, meter } = cell
  const queue = tm.queue(topic, { group })
  const { signal } = meter
  if (cell.isBulk) {
    await queue.work((job) => meter.add(countValues(cell, [job], sizeOfMessage)), { concurrency: cell.batchSize * cell.lanes, signal })
    return meter.confirm()
  }
  for await (const job of queue.receive({ max: 1 })) {
    await job.ack()
    meter.add(countValues(cell, [job], sizeOfMessage))
    if (meter.isOver) break
  }
}

export const library: Interface = {
  drivers: {
    write: send,
    read,
    filter: (cell) => read(cell, [FILTER]),
    group: consumeInGroup,
    add(cell) {
      const queue = cell.tm.queue(cell.topic, { group: cell.group })
      return inLanes({ lanes: cell.lanes * cell.batchSize }, () => repeat(cell, () => queue.add(cell.value).then(() => 1)))
    },
    work,
    delay: (cell) => send(cell, { delay: DELAY_SECONDS * 1000 }),
    transaction(cell) {
      const topics = transactionTopics(cell)
      const records = times(topics.length / 2, () => ({ value: cell.value }))
      const commit = () => cell.tm.transaction((tx) => Promise.all([tx.send(cell.topic, records), tx.send(cell.otherTopic, records)]))
      return inLanes(cell, () => repeat(cell, () => commit().then(() => topics.length)))
    },
    async copy({ tm, topic, otherTopic, group, meter }) {
      await tm
        .consumer(topic, { group, start: 'earliest', delivery: 'effectively-once' })
        .run(({ value }, { tx }) => tx.send(otherTopic, { value }).then(() => meter.add(1)), { signal: meter.signal })
      meter.confirm()
    },
  },
}

export const route: Interface = {
  drivers: {
    async copy(cell) {
      const { tm, topic, otherTopic, group: name, meter } = cell
      await tm.admin.routes.create(name, { from: topic, to: otherTopic, start: 'earliest' })
      await repeat(cell, async () => {
        await sleep(ROUTE_POLL_MS)
        return Number((await tm.admin.routes.describe(name)).copied) - meter.count
      })
      await tm.admin.routes.delete(name)
    },
  },
}
