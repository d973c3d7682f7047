/** On a slow machine the job gets an ordinary lease, with the same outcome. The simulation's scenarios control that timing. */
import { expect, it } from 'vitest'
import { outOfSync } from '../../compatibility/stored-nodes.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { ADMIN, authority } from '../../support/secured-cluster.ts'
import { startSecuredProcesses } from '../secured-processes.ts'
import { eventually } from '../topologies.ts'
import { crashDuringJob, nextAttemptOf } from './advance-lease-crash.ts'

it('three secured nodes count the attempt of a job whose worker and leader crash as it starts', { timeout: 180_000 }, async () => {
  const { tm, nodes } = await startSecuredProcesses({ TIDEMARK_QUEUES_STATE_PARTITIONS: '1' })
  await tm.admin.createTopic('jobs', { partitions: 1, replicas: 3 })
  await eventually(async () => expect(await outOfSync(tm)).toEqual([]))
  const leaderId = (await tm.admin.describeTopic('jobs')).partitions[0]?.leader ?? 1
  const [leader, entry] = [nodes[leaderId - 1], nodes[leaderId % nodes.length]] as [NodeProcess, NodeProcess]
  const job = await crashDuringJob(entry.address, leader.pid, { auth: ADMIN, tls: { ca: authority.cert } })
  await leader.ended()
  await leader.start()
  expect(await nextAttemptOf(tm, job)).toBeGreaterThan(job.attempt)
})
