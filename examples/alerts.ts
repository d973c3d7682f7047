/**
 * Log routing: errors are copied to an alerts topic.
 *
 * A route runs in the cluster, so no process of yours has to stay up for it. It copies each matching record exactly once, and the on-call
 * service reads a small topic instead of all logs.
 */
import { json, topic } from 'tidemark'
import { openCluster } from './support/cluster.ts'

await using cluster = await openCluster()
const { tm, named } = cluster

const entry = json<{ level: 'info' | 'warn' | 'error' | 'fatal'; text: string }>()
const Logs = topic(named('logs'), { key: 'string', value: entry })
const Alerts = topic(named('alerts'), { key: 'string', value: entry })
await tm.admin.createTopic(Logs, { partitions: 1, retention: '1d' })
await tm.admin.createTopic(Alerts, { partitions: 1, retention: '90d' })

// Conditions on the same field are combined with OR. The `tidemark route create` command does the same.
const filter = ['value.level=error', 'value.level=fatal']
await tm.admin.routes.create(named('errors-to-alerts'), { from: Logs, to: Alerts, filter })
console.log(`Created a route for ${filter.join(' or ')}`)

// The services write all their logs to one topic. The key is the service.
const written = await tm.producer().send(Logs, [
  { key: 'web', value: { level: 'info', text: 'GET /cart 200' } },
  { key: 'payments', value: { level: 'warn', text: 'the card processor is slow' } },
  { key: 'payments', value: { level: 'error', text: 'the card processor timed out' } },
  { key: 'web', value: { level: 'info', text: 'GET /checkout 200' } },
  { key: 'search', value: { level: 'info', text: 'reindexed 1200 products' } },
  { key: 'search', value: { level: 'fatal', text: 'out of disk space' } },
])
console.log(`Wrote ${written.length} log entries`)

// The on-call service. A real one would keep running.
let remaining = 2
for await (const alert of tm.consumer(Alerts, { group: named('on-call'), start: 'earliest' })) {
  console.log(`ALERT ${alert.value?.level} in ${alert.key}: ${alert.value?.text}`)
  await alert.commit()
  if (--remaining === 0) break
}
