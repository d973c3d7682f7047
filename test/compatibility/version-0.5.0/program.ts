/**
 * A program written against the library and the protocols of 0.5.0. It covers what that version added. It is never changed: if it no longer
 * type-checks or runs, the library is no longer compatible.
 */
import assert from 'node:assert/strict'
import { mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { connect, json, Reject, sqliteOutbox, type Tidemark, topic, workflow } from '../../../client/index.ts'
import { tumbling, type Window } from '../../../client/streams/index.ts'

export async function program(address: string): Promise<void> {
  await using tm = await connect(address)
  await jobs(tm)
  await runs(tm, address)
  await windows(tm)
}

async function jobs(tm: Tidemark): Promise<void> {
  await tm.admin.createTopic('emails', { partitions: 1 })
  const emails = tm.queue(topic('emails', { key: 'string', value: 'string' }), { group: 'mailers', results: 'string' })
  await emails.add('digest', { id: 'digest' })
  await emails.add('repeated', { id: 'digest' })
  await emails.add('alert', { id: 'alert', priority: 10 })

  const started: unknown[] = []
  const stop = new AbortController()
  const worker = emails.work(
    (job) => {
      started.push(job.customId)
      job.write({ line: 1 })
      return `sent ${job.value}`
    },
    { concurrency: 1, signal: stop.signal },
  )
  assert.equal(await emails.result('digest'), 'sent digest')
  assert.deepEqual(started, ['alert', 'digest'])
  assert.partialDeepStrictEqual(await Array.fromAsync(emails.output(emails.idOf('alert'))), [
    { type: 'chunk', value: { line: 1 } },
    { type: 'end', state: 'completed' },
  ])
  stop.abort()
  await worker
}

async function runs(tm: Tidemark, address: string): Promise<void> {
  const orders = tm.workflow(workflow('order', { input: json<number>(), result: 'string', events: { decided: json<boolean>() } }))
  const refunds: number[] = []
  const stop = new AbortController()
  const worker = orders.work(
    async (total, run) => {
      await run.step('charge', () => total, { undo: (charged) => refunds.push(charged) })
      await run.sleep('pause', '10ms')
      const decision = await run.waitFor('decided', { timeout: '1d' })
      if (decision.timedOut || !decision.value) throw new Reject('not approved')
      return `shipped ${run.id}`
    },
    { onError() {}, signal: stop.signal },
  )
  await orders.start(30, { id: 'approved' })
  await orders.signal('approved', 'decided', true)
  await orders.signal('declined', 'decided', false, { start: { input: 900 } })
  assert.equal(await orders.result('approved'), 'shipped approved')
  await assert.rejects(orders.result('declined'), /not approved/)
  assert.deepEqual(refunds, [900])
  assert.partialDeepStrictEqual(await Array.fromAsync(orders.list({ state: 'failed' })), [{ id: 'declined' }])
  const response = await fetch(`http://${address}/workflows/order/status?id=approved`)
  assert.partialDeepStrictEqual(await response.json(), { state: 'completed' })
  stop.abort()
  await worker
}

/** An outbox publishes the sales, and a processor sums them by minute. */
async function windows(tm: Tidemark): Promise<void> {
  const Sales = topic('sales', { key: 'string', value: json<{ total: number; at: number }>() })
  const Revenue = topic('revenue', { key: 'string', value: json<Window<number>>() })
  for (const { name } of [Sales, Revenue]) await tm.admin.createTopic(name, { partitions: 1 })
  using db = new DatabaseSync(':memory:')
  const outbox = sqliteOutbox(db)
  for (const at of [0, 1000, 120_000]) outbox.send(db, Sales, { key: 'shop', value: { total: 5, at } })
  assert.equal((await outbox.status()).waiting, 3)

  using directory = mkdtempDisposableSync(join(tmpdir(), 'tidemark-state-'))
  const stop = new AbortController()
  const running = [
    outbox.relay(tm, { signal: stop.signal }),
    tm
      .processor(Sales, { group: 'revenue', time: ({ value }) => value.at, grace: '1s', directory: directory.path })
      .run(tumbling('1m', { initial: () => 0, add: (sum, { value }) => sum + value.total, to: Revenue }), { signal: stop.signal }),
  ]
  for await (const { key, value } of tm.consumer(Revenue, { start: 'earliest' })) {
    assert.deepEqual([key, value], ['shop', { start: 0, end: 60_000, value: 10 }])
    break
  }
  stop.abort()
  await Promise.all(running)
}
