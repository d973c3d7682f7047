/** A table, a route, job results and `ordering: 'latest'` on one stream of records, while each of three secured nodes is killed in turn. */
import { expect, it, vi } from 'vitest'
import { json, topic } from '../../../client/index.ts'
import { startSecuredProcesses } from '../secured-processes.ts'

const codecs = { key: 'string', value: json<{ number: number; isEven: boolean }>() } as const
const [Events, Even, Settings] = [topic('events', codecs), topic('even', codecs), topic('settings', codecs)]

const KEYS = 13
const RECORDS_PER_STEP = 40

it('no record, copy or result is lost or repeated after kill -9', async () => {
  const { tm, nodes } = await startSecuredProcesses({
    TIDEMARK_QUEUES_STATE_PARTITIONS: '3',
    TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '3',
    TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '3',
  })
  const layout = { partitions: 3, replicas: 3 }
  await Promise.all([Events, Even].map((name) => tm.admin.createTopic(name, layout)))
  await tm.admin.createTopic(Settings, { ...layout, configs: { 'cleanup.policy': 'compact' } })
  await tm.admin.routes.create('only-even', { from: Events, to: Even, filter: 'value.isEven=true' })
  const table = await tm.table(Settings)
  const doublers = tm.queue(Events, { group: 'doublers', results: json<number>() })
  const indexed = new Map<string | null, number | undefined>()
  const stop = new AbortController()
  const options = { concurrency: 8, lease: '3s', retry: { attempts: 100 }, signal: stop.signal }
  const working = Promise.all([
    doublers.work(({ value }) => 2 * value!.number, options),
    tm
      .queue(Events, { group: 'indexers' })
      .work(({ key, value }) => void indexed.set(key, value?.number), { ...options, ordering: 'latest' }),
  ])

  const written: { key: string; value: { number: number; isEven: boolean } }[] = []
  const settings = new Map<string, unknown>()
  const receipts: Parameters<typeof doublers.result>[0][] = []
  const results: Promise<number>[] = []
  const stopWriting = new AbortController()
  const step = async (): Promise<void> => {
    const records = Array.from({ length: RECORDS_PER_STEP }, (_, at) => written.length + at).map((number) => ({
      key: `key-${number % KEYS}`,
      value: { number, isEven: number % 2 === 0 },
    }))
    written.push(...records)
    const [{ key, value }] = records as [(typeof records)[0]]
    const isDeleted = value.number % 3 === 0
    const [sent] = await Promise.all([tm.producer().send(Events, records), isDeleted ? table.delete(key) : table.set(key, value)])
    if (isDeleted) settings.delete(key)
    else settings.set(key, value)
    receipts.push(...sent)
    results.push(...sent.map((receipt) => doublers.result(receipt)))
    // Stay a few steps ahead of the workers, so that jobs are always in progress.
    await results.at(-5 * RECORDS_PER_STEP)
  }
  const writing = (async () => {
    while (!stopWriting.signal.aborted) await step()
  })()
  const progress = async (): Promise<void> => {
    const target = written.length + 3 * RECORDS_PER_STEP
    await Promise.race([writing, working, vi.waitUntil(() => written.length > target, { timeout: 60_000 })])
  }
  const isInSync = async () => (await tm.admin.listTopics()).every(({ partitions }) => partitions.every(({ isr }) => isr.length === 3))
  await progress()
  await results[0]
  for (const node of nodes) {
    await node.stop('SIGKILL')
    await progress()
    await node.start()
    await expect.poll(isInSync).toBe(true)
  }
  stopWriting.abort()
  await writing

  const doubled = written.map(({ value }) => 2 * value.number)
  expect(await Promise.all(results)).toEqual(doubled)
  expect(await Promise.all(receipts.map((receipt) => doublers.result(receipt)))).toEqual(doubled)
  await expect.poll(() => indexed).toEqual(new Map(written.map(({ key, value }) => [key, value.number])))
  expect([new Map(table), new Map(await tm.table(Settings))]).toEqual([settings, settings])
  const byKey = (records: readonly { key: string | null; value: { number: number } | null }[]) =>
    Object.groupBy(
      records.map(({ key, value }) => [key, value?.number] as const),
      ([key]) => String(key),
    )
  const copies = async () => byKey(await Array.fromAsync(tm.consumer(Even, { start: 'earliest', end: 'now' })))
  await expect.poll(copies).toEqual(byKey(written.filter(({ value }) => value.isEven)))
  stop.abort()
  await working
})
