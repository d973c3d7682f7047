/** Blocked, duplicate and overdue jobs in stats, health reports and metrics. */
import { describe, expect, it } from 'vitest'
import { TOPOLOGIES } from '../topologies.ts'
import { fromAllNodes, newQueue, queueSettings, startWorker } from './job-support.ts'

const series = (name: string, value: number): string => `tidemark_queue_${name}{group="g",topic="jobs",partition="0"} ${value}\n`

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('counts blocked, duplicate and overdue jobs, and warns about a job that has been blocked for an hour', async () => {
    const cluster = await deploy()
    const [parts, queue] = [await newQueue(cluster, 'parts'), await newQueue(cluster, 'jobs', { configs: { 'jobs.overdue': 'drop' } })]
    const after = [await parts.add('part')]
    await queue.add('blocked', { after })
    for (const value of 'ab') await queue.add(value, { after, expires: 1 })
    for (const dedupe of 'xxxxy') await queue.add(dedupe, { dedupe })
    startWorker(queue)
    // Both queues also have a partition -2, for the deduplication values and for the hold on results. Neither is listed.
    const counts = { topic: 'jobs', partition: 0, ready: 1, blocked: 1, overdue: 2, duplicates: 3, completed: 2 }
    await expect.poll(() => cluster.tm.admin.queues.describe()).toMatchObject([counts, { topic: 'parts', partition: 0, ready: 1 }])
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' }
    expect(await (await cluster.fetch('/tidemark.v1.Queues/DescribeQueues', init)).json()).toMatchObject({
      queues: [{ blocked: '1', overdue: '2', duplicates: '3' }, { topic: 'parts' }],
    })
    const metrics = await fromAllNodes(cluster, '/metrics')
    for (const [name, value] of Object.entries({ blocked: 1, overdue_total: 2, duplicates_total: 3, dependencies_stalled: 0 }))
      expect(metrics).toContain(series(name, value))
    expect(metrics.match(/^tidemark_queue_dedupe_ids.*/gm)).toEqual(['tidemark_queue_dedupe_ids{group="g",topic="jobs"} 2'])
    expect(metrics).not.toContain('partition="-')
    expect(metrics.matchAll(/^tidemark_queues (\d+)/gm).reduce((sum, [, count]) => sum + Number(count), 0)).toBe(2)

    // A running cluster accepts a forward jump of its clocks only after an hour.
    await cluster.restart(() => {
      for (const node of cluster.nodes) node.aheadMs = 2 * 3_600_000
    })
    await expect.poll(() => fromAllNodes(cluster, '/metrics')).toContain(series('dependencies_stalled', 1))
    // After the restart the coordinator can move back to its preferred node. No node reports the queue until that one has loaded it.
    await expect.poll(() => fromAllNodes(cluster, '/healthz')).toContain('QUEUE_JOBS_BLOCKED')
    startWorker(parts)
    await expect.poll(() => fromAllNodes(cluster, '/metrics')).toContain(series('dependencies_stalled', 0))
  })

  it('reports the limit on deduplication values', async () => {
    const cluster = await deploy({ settings: queueSettings({ dedupeIds: 4 }) })
    const queue = await newQueue(cluster, 'jobs')
    for (const dedupe of 'abcdef') await queue.add(dedupe, { dedupe })
    startWorker(queue)
    await expect.poll(() => fromAllNodes(cluster, '/metrics')).toContain(series('limit_reached', 1))
    for (const text of ['cannot store more deduplication ids', 'queues.dedupe_ids is 100% used'])
      await expect.poll(() => fromAllNodes(cluster, '/healthz')).toContain(text)
  })

  it('reports the limit on watched dependencies', async () => {
    const cluster = await deploy({ settings: queueSettings({ unfinished: 4 }) })
    const [parts, queue] = [await newQueue(cluster, 'parts'), await newQueue(cluster, 'jobs')]
    for (const value of 'abc') await queue.add(value, { after: await Promise.all(Array.from('12345678', (part) => parts.add(part))) })
    startWorker(queue)
    await expect.poll(() => fromAllNodes(cluster, '/metrics')).toContain(series('limit_reached', 1))
    expect(await fromAllNodes(cluster, '/healthz')).toContain('wait for too many dependencies')
  })
})
