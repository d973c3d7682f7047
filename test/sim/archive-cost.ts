/** Prints the daily requests and bytes of the example under "Cost" in docs/operations/tiered-storage.md. The argument is the number of simulated days. */
import { loadNodeConfig } from '../../broker/config/config.ts'
import { ARCHIVE_CONFIG } from './archive-workload.ts'
import { SimCluster } from './cluster.ts'

const PARTITIONS = 10
const BYTES_PER_INTERVAL = 20_000
const INTERVALS_PER_DAY = 144
const LISTING_KEYS_MAX = 1000

const archive = { ...loadNodeConfig({}).config.archive, url: ARCHIVE_CONFIG.archive.url }
const cluster = new SimCluster({ seed: 1, nodeCount: 1, isShipped: true, variesJournals: false, config: { archive } })
const { bucket } = cluster
const totals = new Map<string, number>()
const add = (name: string, amount = 1): void => void totals.set(name, (totals.get(name) ?? 0) + amount)

// The simulated store has much shorter listing pages than S3, so listings are counted per call.
const open = bucket.open.bind(bucket)
bucket.open = (url, sender) => {
  const store = open(url, sender)
  const [list, listFolders] = [store.list.bind(store), store.listFolders.bind(store)]
  store.list = (folder, signal) => {
    add('list', Math.ceil(bucket.keysIn(folder).length / LISTING_KEYS_MAX) || 1)
    return list(folder, signal)
  }
  store.listFolders = (folder, signal) => {
    add('list')
    return listFolders(folder, signal)
  }
  return store
}
bucket.onRequest = ({ method, key }) => {
  if (method === 'list') return
  const name = method === 'put' ? `put ${/points|manifests|log$/.exec(key)?.[0] ?? 'other'}` : method
  add(name)
  if (method !== 'delete') add(`${name} bytes`, bucket.objects.get(key)?.content.length ?? 0)
}

await cluster.begin()
const { tm } = cluster.openClient()
await cluster.run(tm.admin.createTopic('orders', { partitions: PARTITIONS, replicas: 1 }))
const producer = tm.producer()
const records = Array.from({ length: PARTITIONS }, (_, partition) => ({ partition, value: Buffer.alloc(BYTES_PER_INTERVAL / 10) }))
for (let day = 1; day <= Number(process.argv[2] ?? 2); day++) {
  totals.clear()
  for (let step = 0; step < 10 * INTERVALS_PER_DAY; step++) {
    await cluster.run(producer.send('orders', records))
    await cluster.advance(archive.everyMs / 10)
  }
  for (const { content } of bucket.objects.values()) add('stored bytes', content.length)
  console.log(`day ${day}`, Object.fromEntries(totals))
}
