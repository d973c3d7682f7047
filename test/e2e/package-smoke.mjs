/**
 * Smoke test of the installed package against a node with TLS and authentication: `node package-smoke.mjs HOST:PORT`.
 * package.test.ts runs it in a project that has the package and the output of `tidemark cert create` in `certs/`.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import https from 'node:https'
import { createInterface } from 'node:readline'
import { connect } from 'tidemark'

const [address] = process.argv.slice(2)
const records = `https://${address}/topics/orders/records`
const pem = (name) => readFileSync(`certs/${name}`)

// The administrator authenticates with a client certificate, the application with a token.
const root = await connect(address, { tls: { ca: pem('ca.pem'), cert: pem('admin.pem'), key: pem('admin.key') } })
await root.admin.createTopic('orders', { partitions: 1 })
await root.admin.rules.add([
  { user: 'app', operation: 'all', topic: 'orders*' },
  { user: 'app', operation: 'read', group: 'workers' },
])
const token = await root.admin.users.createToken('app', 'smoke')
const headers = { authorization: `Bearer ${token}` }

// This agent opens a connection per request and offers the previous TLS session.
const agent = new https.Agent({ keepAlive: false })
const statusOf = (options) =>
  new Promise((resolve, reject) => {
    https
      .get(records, { agent, ...options }, (response) => response.resume().on('end', () => resolve(response.statusCode)))
      .on('error', reject)
  })
assert.deepEqual([await statusOf({}), await statusOf({}), await statusOf({ headers })], [401, 401, 200])

async function write(value) {
  const request = { method: 'POST', headers: { ...headers, 'content-type': 'application/json' }, body: JSON.stringify({ value }) }
  const response = await fetch(records, request)
  assert.equal(response.status, 200, await response.text())
}

await write('first')
const page = await (await fetch(records, { headers })).json()
assert.deepEqual(
  page.records.map(({ value }) => value),
  ['first'],
)

const stream = await new Promise((resolve, reject) => {
  https.get(`${records}?from=earliest`, { agent, headers: { ...headers, accept: 'text/event-stream' } }, resolve).on('error', reject)
})
const events = []
for await (const line of createInterface({ input: stream })) {
  const { value } = line.startsWith('data:') ? JSON.parse(line.slice('data:'.length)) : {}
  if (value === undefined) continue
  if (events.push(value) === 2) break
  await write('second')
}
stream.on('error', () => {}).destroy()
assert.deepEqual(events, ['first', 'second'])

const app = await connect(address, { tls: { ca: pem('ca.pem') }, auth: { token } })
await assert.rejects(app.admin.createTopic('forbidden'), { code: 'TOPIC_AUTHORIZATION_FAILED' })
const jobs = []
for await (const job of app.queue('orders', { group: 'workers' }).receive({ max: 2 })) {
  await job.ack()
  if (jobs.push(String(job.value)) === 2) break
}
assert.deepEqual(jobs, ['first', 'second'])

await Promise.all([app.close(), root.close()])
console.log(`passed on ${process.versions.node}`)
