/** The function that runs a program as a workflow, and the observations that it makes. */
import { json, Reject, type Run, StepFailed, type StepContext, workflow } from '../../../../client/index.ts'
import { sleep } from '../../../../protocol/retry.ts'
import type { SimClient } from '../../cluster.ts'
import { openQueue, textTopic } from '../jobs/outcome.ts'
import type { Verdict } from '../verdict.ts'
import { EVENT_NAMES, mix, type Node, type Program } from './programs.ts'

export const [RECORDS, JOBS] = ['records', 'jobs']

export const Programs = workflow('programs', {
  input: json<Program>(),
  result: json<number>(),
  events: Object.fromEntries(EVENT_NAMES.map((name) => [name, json<string>()])),
})

/** What all workers of a seed have seen. Steps are identified by name. */
export class Observations {
  /** The number of calls of each step's function. A call returns its number. */
  readonly calls = new Map<string, number>()
  /** The result of each step that was durable, because a later step has started. */
  readonly durable = new Map<string, number>()
  /** The outcomes that the function had received when it requested a step, by deployment and step. */
  readonly trails = new Map<string, string>()
  readonly active = new Map<string, () => boolean>()
  /** The steps of each program in the order of their first undo. */
  readonly undone = new Map<string, Set<string>>()
  /** The programs that have run in more than one deployment. Their outcomes may arrive in another order. */
  readonly deployments = new Map<string, Set<number>>()
  /** Called when a function reaches a node that waits for an event. */
  onWait: (id: string, node: Node & { readonly event: string }) => void = () => {}
}

export interface Deployment {
  readonly worker: SimClient
  /** 0 or 1. */
  readonly code: number
  readonly seen: Observations
  readonly verdict: Verdict
}

export async function execute(deployment: Deployment, program: Program, run: Run<typeof Programs.input>): Promise<number> {
  const { seen } = deployment
  const { name, end } = program
  const execution = new Execution(deployment, name, run)
  seen.deployments.getOrInsert(name, new Set()).add(deployment.code)
  const result = await execution.sequence(program.nodes, 1)
  await execution.step(`${name} last`)
  if (end === 'reject') throw new Reject('as planned')
  if (end === 'cancel') await run.sleep('until cancelled', '1d')
  return typeof end === 'object' ? run.continueAs(end) : result
}

class Execution {
  readonly #deployment: Deployment
  readonly #program: string
  readonly #run: Run<typeof Programs.input>
  readonly #results = new Map<string, number>()
  /** Shared by parallel branches, so it depends on the order in which promises settle. */
  #trail = ''

  constructor(deployment: Deployment, program: string, run: Run<typeof Programs.input>) {
    this.#deployment = deployment
    this.#program = program
    this.#run = run
  }

  async sequence(nodes: readonly Node[], first: number): Promise<number> {
    let value = first
    for (const node of nodes) {
      value = await this.#valueOf(node, value)
      this.#trail += ` ${node.name}`
    }
    return value
  }

  step(name: string, { failures = 0, ms = 0, hasUndo = false } = {}): Promise<number> {
    const { worker, seen, verdict } = this.#deployment
    const [trail, results] = [this.#trail, [...this.#results]]
    const work = async ({ attempt, signal }: StepContext): Promise<number> => {
      const number = (seen.calls.get(name) ?? 0) + 1
      const isActive = (): boolean => worker.process.isAlive && !worker.process.isPaused && !signal.aborted
      seen.calls.set(name, number)
      this.#checkPast(name, trail, results)
      if (seen.active.get(name)?.()) verdict.fail('ran-twice-at-once', name)
      seen.active.set(name, isActive)
      this.#run.write(number)
      if (ms > 0) await sleep(ms, worker.process.timers)
      if (seen.active.get(name) === isActive) seen.active.delete(name)
      if (attempt <= failures) throw new Error('as planned')
      return number
    }
    const undo = (number: number): void => {
      this.#checkPast(`undo ${name}`, '', [[name, number]])
      seen.undone.getOrInsert(this.#program, new Set()).add(name)
    }
    const result = this.#run.step(name, work, hasUndo ? { undo } : {})
    void result.then((number) => this.#results.set(name, number)).catch(() => {})
    return result
  }

  #checkPast(name: string, trail: string, results: readonly (readonly [string, number])[]): void {
    const { seen, verdict } = this.#deployment
    for (const [step, number] of results)
      if (seen.durable.getOrInsert(step, number) !== number) verdict.fail('two-results', `${step} has had two results`)
    if (seen.deployments.get(this.#program)?.size !== 1) return
    if (seen.trails.has(name)) verdict.count('replays compared')
    if (seen.trails.getOrInsert(name, trail) !== trail)
      verdict.fail('replay-differs', `${name} followed${seen.trails.get(name)}, and then${trail}`)
  }

  async #valueOf(node: Node, value: number): Promise<number> {
    const { worker, code } = this.#deployment
    const [run, { name }] = [this.#run, node]
    switch (node.kind) {
      case 'all':
        return (await Promise.all(node.parts.map((part) => this.sequence(part, value)))).reduce(mix)
      case 'branch':
        return this.sequence(node.parts[value % 2] as Node[], value)
      case 'child':
        return mix(value, await run.call(name, worker.tm.workflow(Programs), node.program).catch(failedIf('as planned')))
      case 'wait':
      case 'race':
        return mix(value, await this.#event(node))
      case 'job':
        return mix(value, (await run.call(name, openQueue(worker.tm, JOBS), `${name} ${value}`)).split(' ')[0])
      case 'step':
        await this.step(name, node)
        break
      case 'detached':
        void this.step(name, node)
        break
      case 'sleep':
        await run.sleep(name, node.ms)
        break
      case 'send':
        await run.send(name, textTopic(RECORDS), { value: `${name} ${value}` })
        break
      case 'caught':
        await this.step(name, { failures: Number.POSITIVE_INFINITY }).then(
          () => Promise.reject(new Error('no failure')),
          failedIf('as planned'),
        )
        break
      case 'changed':
        for (const part of code === 0 ? ['a', 'removed', 'b'] : ['added', 'b', 'a']) await this.step(`${name} ${part}`)
    }
    return mix(value, name)
  }

  async #event(node: Node & { readonly kind: 'wait' | 'race' }): Promise<string> {
    const { seen, verdict } = this.#deployment
    const [run, { name, event, ms }] = [this.#run, node]
    seen.onWait(run.id, node)
    let first = await (node.kind === 'wait' ? run.waitFor(event, { name, timeout: ms }) : this.#race(node))
    this.#trail += ` ${first.timedOut}`
    verdict.count(first.timedOut ? 'events that lost' : 'events that won')
    await this.step(`${name} decided`)
    if (first.timedOut) first = await run.waitFor(event, { name: `${name} again` })
    const extra = await run.waitFor(event, { name: `${name} extra`, timeout: 0 })
    return extra.timedOut && !first.timedOut ? String(first.value) : 'a duplicate'
  }

  async #race({ name, event, ms }: Node & { readonly kind: 'wait' | 'race' }) {
    const run = this.#run
    const other = ms % 2 === 0 ? run.sleep(`${name} other`, ms) : this.step(`${name} other`, { ms })
    const won = await run.race(name, { event: run.waitFor(event, { name: `${name} event` }), other })
    return won.winner === 'event' ? won.value : ({ timedOut: true } as const)
  }
}

function failedIf(reason: string): (error: unknown) => 'failed' {
  return (error) => {
    if (error instanceof StepFailed && error.message.endsWith(reason)) return 'failed'
    throw error
  }
}
