/** A node that is limited to 256 MiB, and producers that send large records to a thousand partitions as fast as they can. */
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { metricOf, residentBytes, showFigures, usePlace } from '../support.ts'

const MIB = 1024 * 1024
const LIMIT_BYTES = 256 * MIB
const PARTITIONS = 1000
const PRODUCERS = 4
/** The total number of records to send. Each is 1 MiB. */
const RECORDS = 128
/** The V8 heap limit, which caps the memory that no node setting limits. */
const HEAP_MIB = 96

/** Node settings for this memory limit. */
const SETTINGS = [
  'limits.request_bytes=8MiB',
  'limits.produce_inflight_bytes=24MiB',
  'limits.produce_inflight_bytes_per_connection=16MiB',
  'limits.produce_inflight_bytes_per_partition=8MiB',
  'limits.tail_cache=8MiB',
  'limits.fetch_bytes=2MiB',
  'limits.flow_control_window=1MiB',
].flatMap((setting) => ['--set', setting])

const place = usePlace()

/** Creates a cgroup with the memory limit. Returns undefined if that is not permitted. */
function makeGroup(): string | undefined {
  for (const [root, limit] of [
    ['/sys/fs/cgroup/memory', 'memory.limit_in_bytes'],
    ['/sys/fs/cgroup', 'memory.max'],
  ] as const) {
    const path = join(root, `tidemark-faults-${process.pid}`)
    try {
      mkdirSync(path)
    } catch {
      continue
    }
    try {
      writeFileSync(join(path, limit), String(LIMIT_BYTES))
      // Cleanups run in reverse order, so the node has exited and the cgroup is empty by then.
      place.after(() => rmdirSync(path))
      return path
    } catch {
      rmdirSync(path)
    }
  }
  return undefined
}

/** Returns the number of OOM kills in the cgroup. */
function killCount(group: string): number {
  for (const file of ['memory.oom_control', 'memory.events']) {
    try {
      return Number(/^oom_kill (\d+)$/m.exec(readFileSync(join(group, file), 'utf8'))?.[1])
    } catch {
      // cgroup v1 and v2 use different files.
    }
  }
  return Number.NaN
}

it('E06 a node with 256 MiB and a thousand partitions applies backpressure to producers of large records, reports it, and is not OOM-killed', async (context) => {
  if (process.platform !== 'linux') return context.skip('reads memory from /proc')
  // Without cgroups, only the peak resident size is checked.
  const group = makeGroup()
  const node = await place.node(join(await place.directory(), 'data'), SETTINGS)
  node.environment = { NODE_OPTIONS: `--max-old-space-size=${HEAP_MIB}` }
  if (group !== undefined) node.wrapper = ['sh', '-c', `echo $$ > ${group}/cgroup.procs && exec "$0" "$@"`]
  await node.start()
  const admin = await place.connect(node.address)
  await admin.admin.createTopic('large', { partitions: PARTITIONS, configs: { 'max.message.bytes': '2MiB' } })

  const value = Buffer.alloc(MIB, 7)
  const clients = await Promise.all(Array.from({ length: PRODUCERS }, () => place.connect(node.address)))
  const died = node.ended().then((code) => Promise.reject(new Error(`the node ended (${code}): ${node.stderr.slice(-500)}`)))
  died.catch(() => {})
  const sending = Promise.all(
    clients.map(async (tm, at) => {
      const producer = tm.producer({ deliveryTimeout: '5m', maxBlock: '5m' })
      const mine = Array.from({ length: RECORDS / PRODUCERS }, (_, n) => (n * PRODUCERS + at) * 7)
      return (await Promise.all(mine.map((n) => producer.send('large', { value, partition: n % PARTITIONS })))).length
    }),
  )
  // Fail immediately if the node is OOM-killed, instead of waiting for the sends.
  const sent = await Promise.race([sending, died])
  expect(sent.reduce((sum, count) => sum + count, 0)).toBe(RECORDS)
  const refused = await metricOf(node.address, 'tidemark_produce_refused_total')
  expect(refused).toBeGreaterThan(0)
  let read = 0
  for await (const { raw } of admin.consumer('large', { start: 'earliest', end: 'now' })) {
    expect(raw?.length).toBe(MIB)
    read++
  }
  expect(read).toBe(RECORDS)
  expect(node.isRunning).toBe(true)
  if (group !== undefined) expect(killCount(group)).toBe(0)
  const { peak } = residentBytes(node.pid)
  expect(peak).toBeLessThan(LIMIT_BYTES)
  const where = group === undefined ? 'without control groups' : 'in a control group of 256 MiB'
  showFigures(
    context,
    `${RECORDS} MiB into ${PARTITIONS} partitions, ${refused} refused for the moment, peak ${Math.round(peak / MIB)} MiB ${where}`,
  )
}, 300_000)
