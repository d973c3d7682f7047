/** Dead letters: how fast they are redriven, compared with how fast the same records were dead-lettered. The target is a ratio of 0.5 or more. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Reject, type Tidemark } from '../../client/index.ts'
import { type Case, measured, ratioResult, timed, withNode } from './harness.ts'
import { valuesOf } from './workload.ts'

const RUNS = 3
const LETTERS = Number(process.env.TIDEMARK_BENCH_LETTERS ?? 100_000)
const RECORD_BYTES = 200
const CONCURRENCY = 1000

export const deadLetters: Case = {
  name: 'dead letters',
  run: async () => [await compare('delete'), await compare('compact')],
}

function compare(policy: 'delete' | 'compact') {
  return withNode(async (tm) => {
    const baselines: number[] = []
    const done = await measured(RUNS, async () => {
      const queue = { topic: `t${baselines.length}`, group: 'g' }
      await tm.admin.createTopic(queue.topic, { partitions: 1, configs: { 'cleanup.policy': policy } })
      await fill(tm, queue.topic)
      baselines.push((LETTERS / (await timed(() => rejectAll(tm, queue)))) * 1000)
      const ms = await timed(async () => {
        const { count } = await tm.admin.queues.deadLetters.redrive(queue)
        if (count !== LETTERS) throw new Error(`${count} of ${LETTERS} dead letters were redriven`)
      })
      return (LETTERS / ms) * 1000
    })
    return ratioResult({
      name: `dead letters: redrive ${LETTERS.toLocaleString('en-US')}, cleanup.policy=${policy}`,
      ...done,
      baseline: baselines.toSorted((a, b) => a - b)[baselines.length >> 1] ?? 0,
      unit: 'records/s',
      against: 'dead-lettering the same records',
    })
  })
}

async function fill(tm: Tidemark, topic: string): Promise<void> {
  await using producer = tm.producer()
  const [value] = valuesOf(RECORD_BYTES)
  for (let sent = 0; sent < LETTERS; sent += 1000)
    await Promise.all(
      Array.from({ length: Math.min(1000, LETTERS - sent) }, (_, at) => producer.send(topic, { key: `k${sent + at}`, value })),
    )
}

/** Runs a worker that rejects every job. Resolves when every record is in the dead-letter topic. */
async function rejectAll(tm: Tidemark, { topic, group }: { readonly topic: string; readonly group: string }): Promise<void> {
  const stop = new AbortController()
  const rejection = new Reject('rejected by the benchmark')
  const options = { concurrency: CONCURRENCY, signal: stop.signal, onError: () => {} }
  const working = tm.queue(topic, { group }).work(() => Promise.reject(rejection), options)
  while ((await tm.admin.queues.describe({ topic, group }))[0]?.startOffset !== BigInt(LETTERS)) await sleep(20)
  stop.abort()
  await working
}
