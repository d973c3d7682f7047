/** Orders on three secured node processes, while nodes and workers are killed, the code changes, and the cluster is restored. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { outOfSync } from '../../compatibility/stored-nodes.ts'
import { usePlace } from '../../faults/support.ts'
import { times } from '../jobs/job-support.ts'
import { type SecuredProcesses, startSecuredProcesses } from '../secured-processes.ts'
import { authority } from '../tls-support.ts'
import { eventually } from '../topologies.ts'
import { Order, Shipped } from './order-worker.ts'

const IDS = times(400, String)
const place = usePlace()
const isApproved = (id: string): boolean => Number(id) % 5 > 0

/** Returns the function that kills the worker. */
function spawnWorker({ nodes }: SecuredProcesses, settings: object): () => Promise<unknown> {
  const text = JSON.stringify({ addresses: nodes.map(({ address }) => address), ca: authority.cert, ...settings })
  const child = spawn(process.execPath, [join(import.meta.dirname, 'order-worker.ts'), text], { stdio: 'inherit' })
  const exited = once(child, 'exit')
  const kill = async (): Promise<void> => {
    child.kill('SIGKILL')
    await exited
  }
  onTestFinished(kill)
  return kill
}

function decide(tm: Tidemark, ids: readonly string[]): Promise<unknown> {
  const signal = (id: string) => tm.workflow(Order).signal(id, 'approved', isApproved(id), { dedupe: 'decision' })
  return Promise.all(ids.map(signal))
}

it('400 orders are charged, and shipped or refunded, exactly once', { timeout: 300_000 }, async () => {
  const directory = await place.directory()
  const log = join(directory, 'steps')
  const lines = (): string[] => readFileSync(log, 'utf8').split('\n').slice(0, -1)
  const settings = { TIDEMARK_ARCHIVE_URL: pathToFileURL(join(directory, 'store')).href, TIDEMARK_ARCHIVE_EVERY: '1h' }
  const environment = { ...settings, TIDEMARK_QUEUES_STATE_PARTITIONS: '3', TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '3' }
  const original = await startSecuredProcesses(environment)
  const { admin } = original.tm
  writeFileSync(log, '')
  await admin.rules.add([{ topic: '*' }, { group: '*' }].map((resource) => ({ user: 'app', operation: 'all', ...resource })))
  const token = await admin.users.createToken('app', 'test')
  for (const name of ['labels', 'shipped']) await admin.createTopic(name, { partitions: 2 })
  await using tm = await original.connect({ token })
  let killWorker = spawnWorker(original, { token, log, release: 1 })
  await Promise.all(IDS.map((id) => tm.workflow(Order).start(null, { id })))
  for (const [round, node] of original.nodes.entries()) {
    const count = lines().length
    const decided = decide(tm, IDS.slice(80 * round, 80 * round + 80))
    await eventually(async () => expect(lines().length).toBeGreaterThan(count))
    await Promise.all([decided, node.stop('SIGKILL'), killWorker()])
    killWorker = spawnWorker(original, { token, log, release: round === 0 ? 1 : 2 })
    node.launch()
    await node.untilReady()
    await eventually(async () => expect(await outOfSync(original.tm)).toEqual([]))
  }
  // The restore point is taken while these orders are shipped.
  await decide(tm, IDS.slice(240, 320))
  await admin.archive.createPoint()
  await Promise.all([tm.close(), killWorker(), ...original.nodes.map((node) => node.stop('SIGKILL'))])

  const restored = await startSecuredProcesses(environment)
  await restored.tm.admin.archive.restoreCluster()
  await using next = await restored.connect({ token })
  spawnWorker(restored, { token, log, release: 2 })
  await decide(next, IDS.slice(320))
  const results = await Promise.all(
    IDS.map((id) =>
      next
        .workflow(Order)
        .result(id)
        .catch(({ message }) => message),
    ),
  )
  const expected = (id: string) => expect.stringMatching(isApproved(id) ? `^${id} \\d+$` : 'has failed: not approved$')
  expect(results).toEqual(IDS.map(expected))
  const valuesOf = async (name: string) =>
    (await Array.fromAsync(next.consumer(name, { start: 'earliest', end: 'now' }), ({ value }) => String(value))).sort()
  expect(await valuesOf(Shipped.name)).toEqual(
    results
      .filter((_, at) => isApproved(`${at}`))
      .map(String)
      .sort(),
  )
  expect(await valuesOf('labels')).toEqual(IDS.filter(isApproved).sort())
  // A repeated call has the same idempotency key.
  const actions = [...new Set(lines())].map((line) => line.replace(/ \w+$/, ''))
  expect(actions.sort()).toEqual(IDS.flatMap((id) => [`${id} charge`, `${id} ${isApproved(id) ? 'remind' : 'refund'}`]).sort())
})
