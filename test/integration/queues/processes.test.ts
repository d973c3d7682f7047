/** Workers and nodes are killed and paused. Every job is completed, and no two workers hold the same job at once. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, describe, expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { Crew } from './crew.ts'

let crew = new Crew()
afterEach(async () => {
  for (const child of crew.processes) child.kill('SIGCONT')
  await crew.stop('SIGKILL')
  crew = new Crew()
})

function jobs(count: number): { value: string }[] {
  return Array.from({ length: count }, (_, n) => ({ value: `${n}` }))
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('200 workers share the jobs of one partition, while some are killed and others are paused for longer than their lease', async () => {
    const { tm, entry, security } = await deploy()
    const hire = () => crew.hire(entry.address, 50, security)
    await tm.admin.createTopic('jobs', { partitions: 1 })
    await tm.producer().send('jobs', jobs(10_000))
    const [killed, stopped] = [hire(), hire()]
    hire()
    hire()
    await crew.untilDone(2000)
    killed.kill('SIGKILL')
    stopped.stdin?.write('pause\n')
    await crew.untilDone(9000)
    await tm.producer().send('jobs', jobs(2000))
    await crew.untilDone(12_000)
    stopped.kill('SIGCONT')
    await tm.producer().send('jobs', jobs(1000))
    await crew.untilDone(13_000)
    await crew.stop('SIGTERM')
    expect(crew.processes.map(({ exitCode }) => exitCode)).toEqual([null, 0, 0, 0])
    expect(crew.together()).toEqual([])
    // Redeliveries are limited to jobs held by the killed or the paused process, or whose lease was lost.
    expect(crew.repeated([killed, stopped])).toEqual([])
  }, 120_000)
})

// Does not use the topology fixture, because SIGKILL needs nodes in separate processes.
it('every job is done although the leader of the partition is killed', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-queue-'))
  const cluster = await ClusterProcess.start(directory, 3, { TIDEMARK_SESSION_TIMEOUT: '2s', TIDEMARK_HEARTBEAT_INTERVAL: '300ms' })
  try {
    await using tm = await connect(cluster.addresses)
    await tm.admin.createTopic('jobs', { partitions: 1, replicas: 3 })
    await tm.producer().send('jobs', jobs(3000))
    for (let n = 0; n < 4; n++) crew.hire(cluster.addresses.join(','), 10)
    await crew.untilDone(1000)
    const leader = (await tm.admin.describeTopic('jobs')).partitions[0]?.leader ?? 0
    await cluster.nodes[leader - 1]?.stop('SIGKILL')
    await tm.producer().send('jobs', jobs(1000))
    await crew.untilDone(4000)
    await crew.stop('SIGTERM')
    expect(crew.together()).toEqual([])
  } finally {
    await cluster.stop('SIGKILL')
    rmSync(directory, { recursive: true, force: true })
  }
}, 120_000)
