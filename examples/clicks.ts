/**
 * Clicks per minute, counted exactly once although the processor crashes.
 *
 * This file produces the clicks, starts the processor (clicks/processor.ts) twice, and prints its results.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json, topic } from 'tidemark'
import type { Window } from 'tidemark/streams'
import type { Settings } from './clicks/processor.ts'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, address, named } = cluster
using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-clicks-'))

// One click per second for three minutes. The key is the page, and the value is the visitor.
const Clicks = topic(named('clicks'), { key: 'string', value: 'string' })
const Counts = topic(named('clicks-per-minute'), { key: 'string', value: json<Window<number>>() })
for (const one of [Clicks, Counts]) await tm.admin.createTopic(one, { partitions: 1 })
const begin = (Math.floor(Date.now() / 60_000) - 3) * 60_000
const clicks = Array.from({ length: 180 }, (_, second) => ({
  key: second % 4 === 0 ? '/pricing' : '/',
  value: `visitor-${second % 7}`,
  timestamp: begin + second * 1000,
}))
await tm.producer().send(Clicks, clicks)
console.log(`Sent ${clicks.length} clicks`)

function startProcessor(crashAt?: number) {
  const settings: Settings = {
    address,
    clicks: Clicks.name,
    counts: Counts.name,
    group: named('counter'),
    directory: directory.path,
    crashAt,
  }
  return fork(new URL('clicks/processor.ts', import.meta.url), [JSON.stringify(settings)])
}

const [, signal] = await once(startProcessor(100), 'exit')
console.log(`The processor was killed by ${signal}`)
const second = startProcessor()

let total = 0
for await (const { key, value } of tm.consumer(Counts, { start: 'earliest' })) {
  if (value === null) continue
  console.log(' ', new Date(value.start).toISOString().slice(0, 16), key?.padEnd(8), value.value)
  total += value.value
  if (total >= clicks.length) break
}
console.log('Total:', total)
second.kill()
await once(second, 'exit')
