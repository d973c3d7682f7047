/** The read rate with a filter that selects one record in a hundred, compared with reading every record. */
import { json, type Tidemark, topic } from '../../client/index.ts'
import { type Case, measured, medianOf, type Result, ratioResult, timed, withNode } from './harness.ts'

const RUNS = 5
const RECORD_COUNT = 60_000
const MATCH_EVERY = 100
const ORDERS = topic('orders', { key: 'string', value: json<{ readonly type: string }>() })

const FILTERS = { header: 'header.type=order.*', 'JSON field': 'value.type=order.*' }

export const filters: Case = {
  name: 'filters',
  run: () =>
    withNode(async (tm, node) => {
      await fill(tm)
      const readers = [
        { name: 'consume', read: (filter: readonly string[]) => consume(tm, filter) },
        { name: 'read over HTTP', read: (filter: readonly string[]) => readPages(node.address, filter) },
      ]
      const results: Result[] = []
      for (const { name, read } of readers) {
        await rateOf(read, [])
        const baseline = await medianOf(RUNS, () => rateOf(read, []))
        for (const [kind, condition] of Object.entries(FILTERS)) {
          const ours = await measured(RUNS, () => rateOf(read, [condition]))
          const against = 'the same reader without a filter'
          results.push(ratioResult({ name: `${name} with a ${kind} filter, 1% matching`, ...ours, baseline, unit: 'records/s', against }))
        }
      }
      return results
    }),
}

/** Writes JSON records of about 700 bytes. */
async function fill(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic(ORDERS, { partitions: 1, durability: 'replicated' })
  const items = Array.from({ length: 12 }, (_, at) => ({ sku: `sku-${at}`, quantity: at, price: 19.9, gift: false }))
  const records = Array.from({ length: RECORD_COUNT }, (_, at) => {
    const type = at % MATCH_EVERY === 0 ? 'order.paid' : 'page.viewed'
    return { key: `c${at}`, headers: { type }, value: { type, id: at, items } }
  })
  await using producer = tm.producer()
  await producer.send(ORDERS, records)
}

/** The records examined per second. `read` returns the number of records that it received. */
async function rateOf(read: (filter: readonly string[]) => Promise<number>, filter: readonly string[]): Promise<number> {
  const expected = filter.length === 0 ? RECORD_COUNT : RECORD_COUNT / MATCH_EVERY
  const elapsedMs = await timed(async () => {
    const count = await read(filter)
    if (count !== expected) throw new Error(`received ${count} records, expected ${expected}`)
  })
  return (RECORD_COUNT * 1000) / elapsedMs
}

async function consume(tm: Tidemark, filter: readonly string[]): Promise<number> {
  let count = 0
  for await (const { messages } of tm.consumer(ORDERS, { start: 'earliest', end: 'now', filter }).batches()) count += messages.length
  return count
}

async function readPages(address: string, filter: readonly string[]): Promise<number> {
  const query = new URLSearchParams({ limit: '10000' })
  for (const condition of filter) query.append('filter', condition)
  let path = `/topics/orders/records?${query.toString()}`
  for (let count = 0; ;) {
    const page = (await (await fetch(`http://${address}${path}`)).json()) as { records: unknown[]; next: string; hasMore?: boolean }
    count += page.records.length
    if (!(page.hasMore ?? page.records.length > 0)) return count
    path = page.next
  }
}
