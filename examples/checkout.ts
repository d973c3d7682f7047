/**
 * An order process as one function: it charges, waits for an approval, ships and reminds, and refunds if anything fails.
 *
 * The waits are seconds here. They could be weeks, because a waiting run holds no worker and survives restarts.
 */
import { json, Reject, topic, workflow } from 'tidemark'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, named } = cluster

const Labels = topic(named('labels'), { value: 'string' })
const Shipped = topic(named('shipped'), { key: 'string', value: 'string' })
for (const { name } of [Labels, Shipped]) await tm.admin.createTopic(name, { partitions: 1 })
const labels = tm.queue(Labels, { group: named('printers'), results: 'string' })

// A real shop would pass each step's `idempotencyKey` to its payment provider, because a step can run twice.
const shop = {
  charge: (id: string, total: number) => console.log(`${id}: charged ${total}`),
  refund: (id: string, total: number) => console.log(`${id}: refunded ${total}`),
  remind: (id: string) => console.log(`${id}: asked for a review`),
}

const Order = workflow(named('order'), { input: json<{ total: number }>(), result: json<string>(), events: { approved: json<string>() } })
const orders = tm.workflow(Order)

function startWorker(signal: AbortSignal): Promise<void> {
  return orders.work(
    async ({ total }, run) => {
      await run.step('charge', () => shop.charge(run.id, total), { undo: () => shop.refund(run.id, total) })
      const approval = await run.waitFor('approved', { timeout: '2s' })
      if (approval.timedOut) throw new Reject('not approved')
      const label = await run.call('label', labels, run.id)
      await run.send('announce', Shipped, { key: run.id, value: label })
      await run.sleep('pause', '1s')
      await run.step('remind', () => shop.remind(run.id))
      return `approved by ${approval.value}, shipped with ${label}`
    },
    { concurrency: 100, signal, onError: () => {} },
  )
}

const stop = new AbortController()
const workers = [startWorker(stop.signal), labels.work(({ value }) => `label ${value}`, { signal: stop.signal })]

// The run keeps an event that arrives before it waits.
await orders.signal('a1', 'approved', 'the shop', { start: { input: { total: 30 } } })
console.log(`a1: ${await orders.result('a1')}`)

await orders.start({ total: 900 }, { id: 'a2' })
await orders.result('a2').catch((error: Error) => console.log(error.message))
for (const { name, state } of await orders.history('a2')) console.log(`  ${name}: ${state}`)

stop.abort()
await Promise.all(workers)
