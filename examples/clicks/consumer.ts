/**
 * Counts clicks per minute and page. The window is a column, and the join is a lookup in a table.
 *
 * Each count is updated in the same SQLite transaction as the consumer's offset, so after a crash either both have changed or neither has.
 */
import { DatabaseSync } from 'node:sqlite'
import { connect, sqliteOffsets, topic } from 'tidemark'

export interface Settings {
  readonly address: string
  readonly pages: string
  readonly clicks: string
  readonly group: string
  readonly file: string
  /** Stop when this many clicks are counted. A real service would keep running. */
  readonly total: number
  /** Crash in the middle of the transaction of this click. */
  readonly crashAt: number | undefined
}
const settings = JSON.parse(process.argv[2] ?? '') as Settings

using db = new DatabaseSync(settings.file, { timeout: 5000 })
db.exec('PRAGMA journal_mode = WAL')
db.exec('CREATE TABLE IF NOT EXISTS clicks (minute TEXT, page TEXT, count INTEGER, PRIMARY KEY (minute, page))')
const increment = db.prepare('INSERT INTO clicks VALUES (?, ?, 1) ON CONFLICT DO UPDATE SET count = count + 1')
const counted = (): number => Number(db.prepare('SELECT total(count) AS n FROM clicks').get()?.['n'])
console.log(`The consumer starts with ${counted()} clicks counted`)

await using tm = await connect(settings.address)
const titles = await tm.table(topic(settings.pages, { key: 'string', value: 'string' }))

const offsets = sqliteOffsets(db)
const consumer = tm.consumer(topic(settings.clicks, { key: 'string', value: 'string' }), {
  group: settings.group,
  start: 'earliest',
  delivery: 'effectively-once',
  offsets,
  sessionTimeout: '1s', // How long the next consumer waits for the partitions of a crashed one.
})

for await (const click of consumer) {
  // The window comes from the click's own timestamp, so a late click still counts in the right minute.
  const minute = new Date(click.timestamp).toISOString().slice(0, 16)
  // The table has the page's current title, which may differ from its title at the time of the click.
  const page = titles.get(click.value ?? '') ?? 'Unknown'
  offsets.transaction(click, () => {
    increment.run(minute, page)
    if (counted() === settings.crashAt) process.kill(process.pid, 'SIGKILL')
  })
  if (counted() >= settings.total) break
}
