/** Lag history of groups and queues from before the console was opened. */
import { describe, expect, it } from 'vitest'
import { newQueue, startFailingWorker, times } from '../jobs/job-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { deployConsole, open } from './console-support.ts'

/**
 * Nodes sample the lag every half minute by their own clock. `sampleSoon` restarts them with clocks a few seconds before the next sample.
 */
const SAMPLE_INTERVAL_MS = 30_000
function sampleSoon(cluster: Deployment): Promise<void> {
  return cluster.restart(() => {
    // The clock offset must not be negative. grpc-js compares deadlines with the real clock, so calls from a node whose clock is behind
    // would expire at once.
    const aheadMs = SAMPLE_INTERVAL_MS - ((Date.now() + (cluster.isSecured ? 7000 : 3000)) % SAMPLE_INTERVAL_MS)
    for (const node of cluster.nodes) node.aheadMs = aheadMs
  })
}

interface Curve {
  readonly times: readonly number[]
  readonly records: readonly (number | null)[]
  readonly ms: readonly (number | null)[]
}

/** Fetches the lag history from each node. */
function curvesOf(cluster: Deployment, query: string): Promise<(readonly Curve[])[]> {
  return Promise.all(
    cluster.nodes.map(async ({ nodeId }) => {
      const response = await cluster.fetch(`/nodes/${nodeId}/console/lags?${query}`)
      expect(response.status).toBe(200)
      return ((await response.json()) as { readonly curves: readonly Curve[] }).curves
    }),
  )
}

async function expectPermissionChecks(cluster: Deployment): Promise<void> {
  const reader = await cluster.createUser('reader', [{ operation: 'describe', group: 'group-0' }])
  const statusOf = async (group: string, headers = {}): Promise<number> =>
    (await fetch(cluster.url(`/console/lags?group=${group}&topic=`), { headers })).status
  expect(await statusOf('group-0', reader.headers)).toBe(200)
  expect(await statusOf('group-1', reader.headers)).toBe(403)
  expect(await statusOf('group-0')).toBe(401)
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  it('shows the lag of groups and queues from before the page was opened, whichever nodes have sampled it', async (context) => {
    const cluster = await deployConsole(topology)
    const { tm } = cluster
    await cluster.createTopic('orders', { partitions: 2 })
    const writtenMs = Date.now() - 600_000
    for (let number = 0; number < 10; number++)
      await tm.producer().send('orders', { value: `${number}`, partition: number % 2, timestamp: writtenMs })
    const groups = ['billing', ...Array.from({ length: 8 }, (_, at) => `group-${at}`)]
    for (const group of groups) await tm.admin.groups.resetOffsets(group, 'earliest', { topics: [{ topic: 'orders' }] })
    for await (const job of tm.queue('orders', { group: 'mailers' }).receive({ max: 1 })) {
      await job.ack()
      break
    }
    const reports = await newQueue(cluster, 'reports', { partitions: 4 })
    const runReports = async (): Promise<void> => {
      const worker = startFailingWorker(reports, ['0'])
      await Promise.allSettled(times(4, async (partition) => reports.result(await reports.add(String(partition), { partition }))))
      await worker.stop()
    }
    await runReports()
    await sampleSoon(cluster)

    const query = [...groups.map((group) => `group=${group}&topic=`), 'group=mailers&topic=orders'].join('&')
    const lags = [...groups.map(() => 10), 9]
    const sums = async (): Promise<readonly number[]> => {
      const curves = await curvesOf(cluster, query)
      return lags.map((_, at) => curves.reduce((sum, own) => sum + Number(own[at]?.records.at(-1) ?? 0), 0))
    }
    await expect.poll(sums, { timeout: 90_000 }).toEqual(lags)
    const curves = await curvesOf(cluster, query)
    for (const at of lags.keys()) {
      const ms = Math.max(...curves.map((own) => own[at]?.ms.at(-1) ?? 0))
      expect(ms).toBeGreaterThanOrEqual(600_000)
      expect(ms).toBeLessThan(720_000)
    }
    await tm.admin.groups.resetOffsets('billing', 'latest')
    await runReports()

    const page = await open(context, cluster, '#/groups/billing')
    await page.getByText('now 0, peak 10').waitFor()
    await page.goto(cluster.url('/#/queues/orders/mailers'))
    await page.getByText('now 9, peak 9').waitFor()
    await page.goto(cluster.url('/'))
    await page
      .getByRole('row', { name: /^orders mailers backlog 9 / })
      .getByRole('img', { name: 'from 9 to 9' })
      .waitFor()

    expect((await cluster.fetch('/console/lags')).status).toBe(400)
    if (!cluster.isSecured) return
    await expectPermissionChecks(cluster)
    // This waits for a second sample, so it runs only where the counts of several nodes are added.
    await page.goto(cluster.url('/#/queues/reports/g'))
    await page.getByText(/Completions now \d, peak 3/).waitFor({ timeout: 90_000 })
    await page.getByText(/Failures now \d, peak 1/).waitFor()
  })
})
