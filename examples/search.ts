/**
 * One event updates a search index and a counter.
 *
 * Each consumer group receives every record of a topic, at its own pace. The shop publishes a review once, and does not need to know which
 * services use it.
 */
import { DatabaseSync } from 'node:sqlite'
import { json, sqliteOffsets, topic } from 'tidemark'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, named } = cluster

// The shop publishes reviews. The key is the product, so the reviews of one product stay in order.
const Reviews = topic(named('reviews'), { key: 'string', value: json<{ id: number; text: string }>() })
await tm.admin.createTopic(Reviews, { partitions: 3 })
const reviews = [
  { key: 'lamp', value: { id: 1, text: 'Bright enough for reading' } },
  { key: 'kettle', value: { id: 2, text: 'Boils quickly, but it is loud' } },
  { key: 'lamp', value: { id: 3, text: 'The cable is too short' } },
  { key: 'chair', value: { id: 4, text: 'I read in it for hours' } },
  { key: 'lamp', value: { id: 5, text: 'Warm light, solid base' } },
]
await tm.producer().send(Reviews, reviews)
console.log(`Published ${reviews.length} reviews`)

using db = new DatabaseSync(':memory:')
db.exec("CREATE VIRTUAL TABLE search USING fts5(product, text, tokenize = 'porter')")
db.exec('CREATE TABLE counts (product TEXT PRIMARY KEY, reviews INTEGER)')

/** Indexing a review twice does no harm, so the default at-least-once delivery is enough. */
async function indexReviews(): Promise<void> {
  const index = db.prepare('INSERT OR REPLACE INTO search (rowid, product, text) VALUES (?, ?, ?)')
  let remaining = reviews.length
  for await (const message of tm.consumer(Reviews, { group: named('search'), start: 'earliest' })) {
    if (message.value !== null) index.run(message.value.id, message.key, message.value.text)
    await message.commit()
    if (--remaining === 0) break // A real service would keep running.
  }
}

/** Counting a review twice would be wrong, so the counter stores its offsets in the same transaction as its counts. */
async function countReviews(): Promise<void> {
  const increment = db.prepare('INSERT INTO counts VALUES (?, 1) ON CONFLICT DO UPDATE SET reviews = reviews + 1')
  let remaining = reviews.length
  const offsets = sqliteOffsets(db)
  for await (const message of tm.consumer(Reviews, { group: named('counter'), start: 'earliest', delivery: 'effectively-once', offsets })) {
    offsets.transaction(message, () => increment.run(message.key))
    if (--remaining === 0) break
  }
}

await Promise.all([indexReviews(), countReviews()])

console.log('Search results for "read":')
for (const { product, text } of db.prepare("SELECT product, text FROM search WHERE search MATCH 'read' ORDER BY rowid").all())
  console.log(' ', product, '-', text)
console.log('Reviews per product:')
for (const { product, reviews } of db.prepare('SELECT product, reviews FROM counts ORDER BY product').all())
  console.log(' ', product, reviews)
