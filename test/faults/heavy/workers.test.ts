/**
 * 200 workers process 100,000 jobs of one partition. Every job must finish and no two workers may hold the same job, even if workers or
 * nodes fail.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, it } from 'vitest'
import { connect, type Tidemark } from '../../../client/index.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import { Crew } from '../../integration/queues/crew.ts'
import { showFigures } from '../support.ts'

const JOBS = 100_000
const PROCESSES = 8
const WORKERS = 25
const TIMEOUT_MS = 600_000

let crew = new Crew()
afterEach(async () => {
  for (const child of crew.processes) child.kill('SIGCONT')
  await crew.stop('SIGKILL')
  crew = new Crew()
})

async function send(tm: Tidemark, count: number): Promise<void> {
  const producer = tm.producer()
  for (let sent = 0; sent < count; sent += 10_000)
    await producer.send(
      'jobs',
      Array.from({ length: 10_000 }, (_, at) => ({ value: `${sent + at}` })),
    )
}

async function withNodes(count: number, work: (tm: Tidemark, cluster: ClusterProcess) => Promise<void>): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-workers-'))
  const cluster = await ClusterProcess.start(directory, count)
  try {
    await using tm = await connect(cluster.addresses)
    await tm.admin.createTopic('jobs', { partitions: 1, replicas: count })
    await send(tm, JOBS)
    await work(tm, cluster)
  } finally {
    await cluster.stop('SIGKILL')
    rmSync(directory, { recursive: true, force: true })
  }
}

it(
  'E10 200 workers share 100,000 jobs while some are killed, others are paused, and some jobs outlast their lease',
  (context) =>
    withNodes(1, async (_tm, { addresses: [address = ''] }) => {
      const startedMs = performance.now()
      const children = Array.from({ length: PROCESSES }, () => crew.hire(address, WORKERS))
      const [killed, stopped, other] = children as [(typeof children)[0], (typeof children)[0], (typeof children)[0]]
      await crew.untilDone(JOBS * 0.1)
      killed.kill('SIGKILL')
      stopped.kill('SIGSTOP')
      await crew.untilDone(JOBS * 0.4)
      stopped.kill('SIGCONT')
      other.kill('SIGKILL')
      crew.hire(address, WORKERS)
      await crew.untilDone(JOBS)
      const seconds = (performance.now() - startedMs) / 1000
      await crew.stop('SIGTERM')
      expect(crew.together()).toEqual([])
      expect(crew.repeated([killed, stopped, other])).toEqual([])
      showFigures(context, `${crew.done.size} jobs in ${Math.round(seconds)} s, ${crew.repeatCount} handed out again`)
    }),
  TIMEOUT_MS,
)

it(
  'E10 200 workers share 100,000 jobs across two failovers of their partition',
  (context) =>
    withNodes(3, async (tm, { addresses, nodes }) => {
      const startedMs = performance.now()
      for (let count = 0; count < PROCESSES; count++) crew.hire(addresses.join(','), WORKERS)
      for (const share of [0.2, 0.6]) {
        await crew.untilDone(JOBS * share)
        const leader = (await tm.admin.describeTopic('jobs')).partitions[0]?.leader ?? 0
        await nodes[leader - 1]?.stop('SIGKILL')
        await crew.untilDone(JOBS * (share + 0.1))
        await nodes[leader - 1]?.start()
      }
      await crew.untilDone(JOBS)
      const seconds = (performance.now() - startedMs) / 1000
      await crew.stop('SIGTERM')
      expect(crew.together()).toEqual([])
      expect(crew.repeated([])).toEqual([])
      showFigures(context, `${crew.done.size} jobs in ${Math.round(seconds)} s, ${crew.repeatCount} handed out again`)
    }),
  TIMEOUT_MS,
)
