/** The callers and the workers of one workflow engine, in a process of their own. A workflow runs as many empty steps as its input says. */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import type { Context } from '@restatedev/restate-sdk'
import { forkCalls, serveCalls } from './child-calls.ts'

export type WorkflowLibrary = keyof typeof LIBRARIES

interface Calls {
  /** Returns the runs per second. Each caller starts a run, and awaits its result, for about `seconds`. */
  run(callers: number, steps: number, seconds: number): Promise<number>
}

/** `address` is what the server's clients need. The result runs one workflow to its end. */
type Open = (address: string) => Promise<(steps: number) => PromiseLike<unknown>>

const CONCURRENCY = 100

async function count(steps: number, step: (name: string) => PromiseLike<number>): Promise<number> {
  let sum = 0
  for (let at = 0; at < steps; at++) sum += await step(`step ${at}`)
  return sum
}

const LIBRARIES = {
  async tidemark(address) {
    const { connect, json, workflow } = await import('../../../client/index.ts')
    const flow = (await connect(address)).workflow(workflow('steps', { input: json<number>() }))
    void flow.work((steps, run) => count(steps, (name) => run.step(name, () => 1)), { concurrency: CONCURRENCY })
    return async (steps) => flow.result(await flow.start(steps))
  },

  /** As many awaited adds as there are steps. */
  async 'tidemark-add'(address) {
    const tm = await (await import('../../../client/index.ts')).connect(address)
    await tm.admin.createTopic('adds', { partitions: 1 })
    const queue = tm.queue('adds', { group: 'workers' })
    return (steps) => count(steps, (name) => queue.add(name).then(() => 1))
  },

  /** A service is as durable as Restate's workflows, and has less to store. */
  async restate(address) {
    process.env['RESTATE_LOGGING'] = 'ERROR'
    const [ingress = '', admin] = address.split(' ')
    const [{ createEndpointHandler, service }, { connect }] = await Promise.all([
      import('@restatedev/restate-sdk'),
      import('@restatedev/restate-sdk-clients'),
    ])
    const run = (context: Context, steps: number) => count(steps, (name) => context.run(name, () => 1))
    const definition = service({ name: 'steps', handlers: { run } })
    const server = createServer(createEndpointHandler({ services: [definition] })).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const body = JSON.stringify({ uri: `http://127.0.0.1:${(server.address() as AddressInfo).port}` })
    const response = await fetch(`${admin}/deployments`, { method: 'POST', headers: { 'content-type': 'application/json' }, body })
    if (!response.ok) throw new Error(await response.text())
    const client = connect({ url: ingress }).serviceClient(definition)
    return (steps) => client.run(steps)
  },

  async dbos(address) {
    const { DBOS } = await import('@dbos-inc/dbos-sdk')
    const run = DBOS.registerWorkflow((steps: number) => count(steps, (name) => DBOS.runStep(async () => 1, { name })), { name: 'steps' })
    DBOS.setConfig({ name: 'steps', systemDatabaseUrl: address, logLevel: 'error' })
    await DBOS.launch()
    return (steps) => DBOS.withNextWorkflowID(randomUUID(), () => run(steps))
  },
} satisfies Record<string, Open>

export async function workflowClient(library: WorkflowLibrary, address: string): Promise<Calls & { close(): void }> {
  const { call, close } = await forkCalls<Calls>(import.meta.filename, library, address)
  return { run: (...args) => call('run', ...args), close }
}

if (import.meta.main)
  serveCalls<Calls>(async () => {
    const runOne = await LIBRARIES[process.argv[2] as WorkflowLibrary](process.argv[3] as string)
    return {
      async run(callers, steps, seconds) {
        const startedMs = performance.now()
        let runs = 0
        const call = async (): Promise<void> => {
          for (; performance.now() - startedMs < seconds * 1000; runs++)
            if ((await runOne(steps)) !== steps) throw new Error('a run has a wrong result')
        }
        await Promise.all(Array.from({ length: callers }, call))
        return (runs * 1000) / (performance.now() - startedMs)
      },
    }
  })
