/**
 * Clicks per minute, counted exactly once although the consumer crashes.
 *
 * This file produces the clicks, starts the consumer (clicks/consumer.ts) twice, and prints the counts from its database.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { topic } from 'tidemark'
import type { Settings } from './clicks/consumer.ts'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, address, named } = cluster
using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-clicks-'))
const file = join(directory.path, 'clicks.sqlite')

// A table of page titles by path.
const Pages = topic(named('pages'), { key: 'string', value: 'string' })
await tm.admin.createTopic(Pages, { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
await tm.producer().send(Pages, [
  { key: '/', value: 'Home' },
  { key: '/pricing', value: 'Pricing' },
])

// One click per second for three minutes. The key is the visitor, and the value is the path.
const Clicks = topic(named('clicks'), { key: 'string', value: 'string' })
await tm.admin.createTopic(Clicks, { partitions: 3 })
const begin = (Math.floor(Date.now() / 60_000) - 3) * 60_000
const clicks = Array.from({ length: 180 }, (_, second) => ({
  key: `visitor-${second % 7}`,
  value: second % 4 === 0 ? '/pricing' : '/',
  timestamp: begin + second * 1000,
}))
await tm.producer().send(Clicks, clicks)
console.log(`Sent ${clicks.length} clicks`)

async function runConsumer(crashAt?: number): Promise<void> {
  const settings: Settings = {
    address,
    pages: Pages.name,
    clicks: Clicks.name,
    group: named('clicks-per-minute'),
    file,
    total: clicks.length,
    crashAt,
  }
  const [status, signal] = await once(fork(new URL('clicks/consumer.ts', import.meta.url), [JSON.stringify(settings)]), 'exit')
  console.log(signal === null ? `The consumer exited with status ${status}` : `The consumer was killed by ${signal}`)
}

await runConsumer(100)
await runConsumer()

using db = new DatabaseSync(file)
for (const { minute, page, count } of db.prepare('SELECT minute, page, count FROM clicks ORDER BY minute, page').all())
  console.log(' ', minute, String(page).padEnd(7), count)
console.log('Total:', db.prepare('SELECT sum(count) AS total FROM clicks').get()?.['total'])
