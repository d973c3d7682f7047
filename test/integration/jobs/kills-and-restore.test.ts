/** Graphs of jobs on three secured node processes, while nodes and workers are killed, and across a restore from the archive. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it, onTestFinished } from 'vitest'
import { Reject, type Tidemark } from '../../../client/index.ts'
import { usePlace } from '../../faults/support.ts'
import { outOfSync } from '../../compatibility/stored-nodes.ts'
import { type SecuredProcesses, startSecuredProcesses } from '../secured-processes.ts'
import { authority } from '../tls-support.ts'
import { eventually } from '../topologies.ts'
import { failureOf, lettersOf, startWorker, textQueue, times } from './job-support.ts'

const GRAPHS_PER_ROUND = 9
const place = usePlace()

/** Three parts, and a job that joins them. Each submission of a graph has the same `dedupe` values, but other keys. */
interface Graph {
  readonly number: number
  readonly parts: readonly string[]
  readonly joined: string
}

/** Graphs are immediate, delayed and transactional in turn. */
function submit(tm: Tidemark, number: number, copy: number, after: readonly string[] = []): Promise<Graph> {
  const build = async (add: (topic: string, value: string, options: object) => Promise<string>): Promise<Graph> => {
    const one = (topic: string, name: string, options: object) => add(topic, name, { key: `${name} ${copy}`, dedupe: name, ...options })
    const parts = await Promise.all(times(3, (at) => one('parts', `${number}.${at}`, { after, ...(kind === 1 && { delay: 200 }) })))
    return { number, parts, joined: await one('joins', `${number}`, { after: parts }) }
  }
  const kind = (number + copy) % 3
  if (kind === 2) return tm.transaction((tx) => build((topic, value, options) => tx.add(textQueue(tm, topic), value, options)))
  return build((topic, value, options) => textQueue(tm, topic).add(value, options))
}

/** Returns the function that kills the worker. */
function spawnWorker({ nodes }: SecuredProcesses, token: string, log: string): () => Promise<unknown> {
  const settings = JSON.stringify({ addresses: nodes.map(({ address }) => address), token, ca: authority.cert, log })
  const child = spawn(process.execPath, [join(import.meta.dirname, 'graph-worker.ts'), settings], { stdio: 'inherit' })
  const exited = once(child, 'exit')
  const kill = async (): Promise<void> => {
    child.kill('SIGKILL')
    await exited
  }
  onTestFinished(kill)
  return kill
}

function runsIn(log: string): { readonly name: string; readonly id: string; readonly place: string; readonly states: readonly string[] }[] {
  return readFileSync(log, 'utf8')
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line))
}

/** Every id must give the result of the one job that has run for its `dedupe` value. */
async function check(tm: Tidemark, graphs: readonly Graph[], log: string): Promise<void> {
  const resultsOf = ({ parts, joined }: Graph) =>
    Promise.all([textQueue(tm, 'joins').result(joined), ...parts.map((id) => textQueue(tm, 'parts').result(id))])
  const results = await Promise.all(graphs.map(resultsOf))
  const runs = runsIn(log)
  const ids = new Map(runs.map(({ name, id }) => [name, id]))
  expect(
    runs.filter(({ name, id }) => ids.get(name) !== id),
    'duplicates that ran',
  ).toEqual([])
  expect(
    runs.filter(({ states }) => states.some((state) => state !== 'completed')),
    'early starts',
  ).toEqual([])
  for (const [at, { number }] of graphs.entries()) {
    const parts = times(3, (part) => ids.get(`${number}.${part}`))
    expect(results[at]).toEqual([[ids.get(`${number}`), ...parts].join(), ...parts])
  }
}

async function startArchivedCluster(directory: string) {
  const settings = {
    TIDEMARK_ARCHIVE_URL: pathToFileURL(join(directory, 'store')).href,
    TIDEMARK_ARCHIVE_EVERY: '1h',
    TIDEMARK_QUEUES_STATE_PARTITIONS: '3',
    TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '1',
  }
  const original = await startSecuredProcesses(settings)
  const { admin } = original.tm
  await admin.rules.add([
    { user: 'app', operation: 'all', topic: '*' },
    { user: 'app', operation: 'all', group: '*' },
  ])
  const token = await admin.users.createToken('app', 'test')
  for (const name of ['gates', 'parts', 'joins']) await admin.createTopic(name, { partitions: 2 })
  return { original, settings, token }
}

/** Adds an id twenty times at once, with different keys. */
function addTwenty(tm: Tidemark, id: string): Promise<string[]> {
  return Promise.all(times(20, (at) => textQueue(tm, 'parts').add(id, { id, key: `k${at}`, priority: at % 2 })))
}

async function checkRanOnce(tm: Tidemark, ids: readonly string[], log: string): Promise<void> {
  for (const id of ids) await textQueue(tm, 'parts').result(id)
  const runs = runsIn(log).filter(({ name }) => ids.includes(name))
  expect(new Set(runs.map(({ name, place }) => `${name} ${place}`)).size).toBe(ids.length)
}

it('no duplicate runs, no job starts before its dependencies, and none stays blocked', { timeout: 300_000 }, async () => {
  const directory = await place.directory()
  const log = join(directory, 'runs')
  writeFileSync(log, '')
  const { original, settings, token } = await startArchivedCluster(directory)
  await using tm = await original.connect({ token })
  // These graphs stay blocked until after the restore.
  const gate = await textQueue(tm, 'gates').add('gate')
  const gated = await Promise.all(times(3, (at) => submit(tm, 100 + at, 0, [gate])))
  const graphs: Graph[] = []
  let killWorker = spawnWorker(original, token, log)
  for (const [round, node] of original.nodes.entries()) {
    const submitAll = (copy: number) => Promise.all(times(GRAPHS_PER_ROUND, (at) => submit(tm, round * GRAPHS_PER_ROUND + at, copy)))
    const runCount = runsIn(log).length
    graphs.push(...(await submitAll(0)))
    await eventually(async () => expect(runsIn(log).length).toBeGreaterThan(runCount))
    const [duplicates] = await Promise.all([submitAll(1), addTwenty(tm, `order ${round}`), node.stop('SIGKILL'), killWorker()])
    graphs.push(...duplicates)
    killWorker = spawnWorker(original, token, log)
    node.launch()
    await node.untilReady()
    await eventually(async () => expect(await outOfSync(original.tm)).toEqual([]))
  }
  const orders = times(4, (round) => `order ${round}`)
  await original.tm.admin.growTopic('parts', 4, { force: true })
  await Promise.all(orders.map((id) => addTwenty(tm, id)))
  await checkRanOnce(tm, orders, log)
  await check(tm, graphs, log)
  await original.tm.admin.archive.createPoint()
  const lost = await Promise.all(times(3, (at) => submit(tm, 200 + at, 0, [gate])))
  await Promise.all([tm.close(), killWorker()])
  await Promise.all(original.nodes.map((node) => node.stop('SIGKILL')))

  const restored = await startSecuredProcesses(settings)
  await restored.tm.admin.archive.restoreCluster()
  await using next = await restored.connect({ token })
  spawnWorker(restored, token, log)
  const again = await Promise.all([0, 1, 2, 100, 101, 102, 200, 201, 202].map((number) => submit(next, number, 2, [gate])))
  for await (const job of textQueue(next, 'gates').receive()) {
    await job.ack('open')
    break
  }
  await Promise.all([...orders, 'order 4'].map((id) => addTwenty(next, id)))
  await checkRanOnce(next, [...orders, 'order 4'], log)
  await check(next, [...graphs, ...gated, ...again], log)
  const parts = textQueue(next, 'parts')
  for (const id of lost.flatMap((graph) => graph.parts))
    for (const failure of [parts.status(id), parts.result(id), parts.cancel(id), parts.add('x', { after: [id] })].map(failureOf))
      expect(await failure).toMatch(/^UNKNOWN_JOB/)
})

/** The queues of a flow. Each has one of its jobs, which depends on the previous one. */
const STAGES = ['gates', 'parts', 'joins']

interface Flow {
  readonly name: string
  readonly ids: readonly string[]
}

async function failedFlow(tm: Tidemark, name: string): Promise<Flow> {
  const ids: string[] = []
  for (const topic of STAGES) ids.push(await textQueue(tm, topic).add(name, { key: name, after: ids.slice(-1) }))
  expect(await failureOf(textQueue(tm, 'joins').result(ids[2] as string))).toContain('not repaired')
  return { name, ids }
}

/** Rejects the flows that are not `repaired`, and adds the dependency's state at each start to `states`. Returns the function that stops. */
function workOnFlows(tm: Tidemark, repaired: ReadonlySet<string>, states: Set<string>): () => Promise<unknown> {
  const workers = STAGES.map((topic, at) =>
    startWorker(textQueue(tm, topic), { concurrency: 4, lease: '3s', retry: { attempts: 100, backoff: 100 } }, async ({ value, after }) => {
      for (const id of after) states.add((await textQueue(tm, STAGES[at - 1] as string).status(id)).state)
      if (!repaired.has(String(value))) throw new Reject('not repaired')
    }),
  )
  return () => Promise.all(workers.map(({ stop }) => stop()))
}

/** A kill can cause a redelivery, so this counts completions. It requests no status, because that would itself resume a job. */
async function untilCompleted(tm: Tidemark, count: number): Promise<void> {
  for (const topic of STAGES)
    await eventually(async () => {
      const queues = await tm.admin.queues.describe({ topic, group: 'g' })
      expect(
        queues.reduce((sum, { completed }) => sum + completed, 0),
        topic,
      ).toBe(count)
      expect(queues.filter(({ ready, blocked, delayed, leased, dead }) => ready + blocked + delayed + leased + dead > 0)).toEqual([])
    })
}

it('concurrent retries complete a job once, its dependents resume after it, and no letter remains', { timeout: 300_000 }, async () => {
  const { original, settings, token } = await startArchivedCluster(await place.directory())
  const [repaired, states] = [new Set<string>(), new Set<string>()]
  const retry = (client: Tidemark, some: readonly Flow[]): Promise<boolean>[] =>
    some.flatMap(({ name, ids }) => {
      repaired.add(name)
      return times(2, () => textQueue(client, 'gates').retry(ids[0] as string))
    })
  await using tm = await original.connect({ token })
  const stop = workOnFlows(tm, repaired, states)
  const flows = await Promise.all(times(36, (at) => failedFlow(tm, `flow ${at}`)))
  for (const [round, node] of original.nodes.entries()) {
    const retries = retry(tm, flows.slice(8 * round, 8 * round + 8))
    await Promise.race(retries)
    await Promise.all([node.stop('SIGKILL'), ...retries])
    node.launch()
    await node.untilReady()
    await eventually(async () => expect(await outOfSync(original.tm)).toEqual([]))
  }
  await untilCompleted(tm, 24)
  await stop()
  // These retries are before, during and after the restore point.
  await Promise.all(retry(tm, flows.slice(24, 28)))
  await Promise.all([original.tm.admin.archive.createPoint(), ...retry(tm, flows.slice(28, 32))])
  await Promise.all(retry(tm, flows.slice(32)))
  await tm.close()
  await Promise.all(original.nodes.map((node) => node.stop('SIGKILL')))

  const restored = await startSecuredProcesses(settings)
  await restored.tm.admin.archive.restoreCluster()
  await using next = await restored.connect({ token })
  expect(await Promise.all(retry(next, flows.slice(0, 28)))).not.toContain(true)
  const stopNext = workOnFlows(next, repaired, states)
  expect(await Promise.all(retry(next, flows.slice(28)))).toContain(true)
  await untilCompleted(next, flows.length)
  for (const [at, topic] of STAGES.entries()) {
    for (const { name, ids } of flows) expect(await textQueue(next, topic).result(ids[at] as string)).toBe(name.toUpperCase())
    await expect.poll(() => lettersOf(next, topic)).toEqual([])
  }
  expect([...states]).toEqual(['completed'])
  await stopNext()
})
