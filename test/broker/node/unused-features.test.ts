/** A node creates every feature at start-up, so those that nobody uses must not run. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { memoryQuorum, startNode } from '../../../broker/node/server.ts'
import { connect } from '../../../client/index.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import type { Timers } from '../../../runtime/runtime.ts'

const FEATURE_FILE =
  /broker\/(?:archive|backlogs|coordinator|exchanges|groups|mirrors|queues|routes|schedules|schemas|transactions|webhooks)\/[\w/-]+/

it('starts the periodic work of a feature only when the cluster uses it', async () => {
  const real = nodeRuntime()
  const owners = new Set<string>()
  const every: Timers['every'] = (periodMs, run) => {
    for (const owner of FEATURE_FILE.exec(new Error().stack ?? '') ?? []) owners.add(owner)
    return real.timers.every(periodMs, run)
  }
  const timers = { every, after: real.timers.after.bind(real.timers), nextTurn: real.timers.nextTurn.bind(real.timers) }
  const dataDir = mkdtempSync(join(tmpdir(), 'tidemark-'))
  const config = defaultNodeConfig({ dataDir, listen: [{ host: '127.0.0.1', port: 0 }], limits: { diskMinFreeBytes: 0 } })
  const node = await startNode(config, { ...real, timers }, { quorumStore: memoryQuorum() })
  const tm = await connect(`127.0.0.1:${node.port}`)
  onTestFinished(async () => {
    await tm.close()
    await node.close()
    rmSync(dataDir, { recursive: true })
  })
  await tm.admin.createTopic('orders')
  await tm.producer().send('orders', { value: 'first' })
  // A mirror or a restore can leave an open transaction in a cluster that has no coordinator, so this scan always runs.
  expect([...owners]).toEqual(['broker/transactions/hanging-transactions'])

  const consumer = tm.consumer('orders', { group: 'billing', start: 'earliest' })
  for await (const _ of consumer) break
  expect(owners).toContain('broker/coordinator/once-used')
})
