/** Loads both packages in both module formats, and uses the objects of one package with a client of the other. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import * as full from 'tidemark'
import * as client from 'tidemark-client'

const require = createRequire(import.meta.url)
assert.deepEqual({ ...require('tidemark') }, { ...full })
assert.deepEqual({ ...require('tidemark-client') }, { ...client })

const tm = await full.connect(process.env.ADDRESS)
await assert.rejects(
  tm.admin.describeTopic('missing'),
  (error) => error instanceof client.TidemarkError && !(error instanceof client.ApplyError),
)
await assert.rejects(tm.admin.apply({ topics: 1 }), client.ConfigurationError)

const Prices = client.topic('prices', { key: 'string', value: client.json({ lossless: true }) })
await tm.admin.createTopic('prices', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
await tm.producer().send(Prices, { key: 'tea', value: new full.JsonNumber('3.10') })
assert.ok((await tm.table(Prices)).get('tea') instanceof full.JsonNumber)

// If the worker did not recognize the `Reject`, it would retry the job.
await tm.admin.createTopic('jobs', { partitions: 1 })
for (const value of ['rejected', 'next']) await tm.producer().send('jobs', { key: 'a', value })
const stop = new AbortController()
const handled = []
await tm.queue('jobs', { group: 'workers' }).work(
  ({ value }) => {
    if (handled.push(String(value)) === 1) throw new client.Reject('invalid')
    stop.abort()
  },
  { ordering: 'key', signal: stop.signal, onError() {} },
)
assert.deepEqual(handled, ['rejected', 'next'])
await tm.close()
console.log(JSON.stringify([Object.keys(full), Object.keys(client)]))
