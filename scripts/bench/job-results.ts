/** The time to look up one job's result, behind a million other results and behind a thousand. */
import { json, type Tidemark } from '../../client/index.ts'
import { type Case, median, ratioResult, timed, withNode } from './harness.ts'

const [FEW, MANY] = [1000, 1_000_000]
const LOOKUPS = 1000
const SEND_AT_ONCE = 1000

export const resultLookup: Case = {
  name: 'job result lookup',
  run: async () => [
    await withNode(async (tm) => {
      const [few, many] = [await finishedQueue(tm, FEW), await finishedQueue(tm, MANY)]
      const [fewMs, manyMs]: [number[], number[]] = [[], []]
      for (let at = 0; at < LOOKUPS; at++) {
        fewMs.push(await few())
        manyMs.push(await many())
      }
      return ratioResult({
        name: 'job result lookup: a random one of 1,000,000 archived results',
        ours: median(manyMs),
        baseline: median(fewMs),
        unit: 'ms',
        against: 'one of 1,000',
        budget: '≤ 2 ×',
        atMost: 2,
      })
    }),
  ],
}

/** Runs `count` jobs and waits until their results are archived. Returns a function that times the lookup of a random one. */
async function finishedQueue(tm: Tidemark, count: number): Promise<() => Promise<number>> {
  const topic = `jobs-${count}`
  await tm.admin.createTopic(topic, { partitions: 1 })
  const queue = tm.queue(topic, { group: 'g', results: json<{ job: number; url: string }>() })
  const batch = Array.from({ length: SEND_AT_ONCE }, () => ({ value: 'job' }))
  for (let sent = 0; sent < count; sent += SEND_AT_ONCE) await tm.producer().send(topic, batch)
  const stop = new AbortController()
  const working = queue.work(({ offset }) => ({ job: Number(offset), url: `https://example.com/videos/${offset}.mp4` }), {
    concurrency: 1000,
    signal: stop.signal,
  })
  const archivedCount = async (): Promise<number> =>
    Number((await tm.admin.offsets(`${topic}.g.results`).catch(() => []))[0]?.highWatermark)
  while (!((await archivedCount()) >= count)) await new Promise((resolve) => setTimeout(resolve, 200))
  stop.abort()
  await working
  return () => {
    const offset = Math.floor(Math.random() * count)
    return timed(async () => {
      if ((await queue.result({ partition: 0, offset })).job !== offset) throw new Error(`job ${offset} has the result of another job`)
    })
  }
}
