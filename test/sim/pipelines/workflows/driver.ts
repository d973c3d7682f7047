/** Starts, signals and cancels the runs of a seed, and keeps its workers running while they and the nodes crash. */
import type { TidemarkError } from '../../../../client/index.ts'
import type { AppendToRunsRequest, RunAppend } from '../../../../protocol/gen/tidemark/v1/workflows.ts'
import { shardOfJournal } from '../../../../protocol/journals/entries.ts'
import { RUNS_TOPIC } from '../../../../protocol/naming/internal-topics.ts'
import { sleep } from '../../../../protocol/retry.ts'
import { between, type Chance, pick, streamOf } from '../../../support/random.ts'
import type { SimClient, SimCluster } from '../../cluster.ts'
import { FAULT_NAMES, Faults } from '../../faults.ts'
import { reasonOf } from '../../trace.ts'
import { openQueue } from '../jobs/outcome.ts'
import type { Verdict } from '../verdict.ts'
import { execute, JOBS, Observations, Programs, RECORDS } from './code.ts'
import type { Program } from './programs.ts'

export const MODES = ['worker crashes', 'node crashes', 'faults', 'deployments'] as const

export interface WorkflowsPlan {
  /** In the first two modes, every append causes a crash. */
  readonly mode: (typeof MODES)[number]
  readonly nodeCount: number
  readonly concurrency: number
  readonly changesCode: boolean
  readonly programs: readonly Program[]
}

const FAULTS = FAULT_NAMES.filter((name) => !['clock', 'damage', 'disk lost'].includes(name))
const FAULT_ROUNDS = 40
const END_MS = 600_000

export class WorkflowsDriver {
  readonly seen = new Observations()
  /** The offsets at which each job has run. */
  readonly jobs = new Map<string, Set<bigint>>()
  readonly app: SimClient
  readonly #cluster: SimCluster
  readonly #plan: WorkflowsPlan
  readonly #verdict: Verdict
  readonly #chance: Chance
  readonly #workers: { readonly client: SimClient; readonly stop: () => Promise<void> }[] = []
  /** How often each append has been requested. */
  readonly #appends = new Map<string, number>()
  readonly #signalled = new Set<string>()
  #code = 0

  constructor(cluster: SimCluster, plan: WorkflowsPlan, verdict: Verdict) {
    this.#cluster = cluster
    this.#plan = plan
    this.#verdict = verdict
    this.#chance = streamOf(cluster.seed, 'driver')
    this.app = cluster.openClient('app')
    this.seen.onWait = (id, node) => {
      if (node.kind === 'wait' || node.kind === 'race') this.#signal(id, node.name, node.event, node.signalMs)
    }
  }

  /** Resolves when all runs have finished. */
  async run(): Promise<void> {
    const [cluster, { tm }, { mode, programs }] = [this.#cluster, this.app, this.#plan]
    await cluster.begin()
    await cluster.run(Promise.all([RECORDS, JOBS].map((name) => tm.admin.createTopic(name, { partitions: 1 }))))
    const runJob = ({ value, offset }: { value: string | null; offset: bigint }): string =>
      this.jobs.getOrInsert(String(value), new Set()).add(offset) && String(value)
    void openQueue(tm, JOBS).work(runJob, { concurrency: 4, lease: '2s', retry: { attempts: 1000 }, onError() {} })
    await cluster.run(Promise.all(programs.map((program) => this.#start(program))))
    for (let slot = 0; slot < 2; slot++) this.#startWorker(slot)
    const faults = new Faults(cluster, streamOf(cluster.seed, 'faults'), FAULTS)
    const rounds = mode === 'faults' || mode === 'deployments' ? FAULT_ROUNDS : 0
    for (let round = 0; round < rounds; round++) {
      if (mode === 'faults' && this.#chance() < 0.5) faults.step()
      else this.#disturbWorker(round % 2)
      await cluster.advance(this.#chance() < 0.15 ? between(this.#chance, 400, 1500) : between(this.#chance, 1, 30))
    }
    if (mode === 'faults') faults.heal()
    await cluster.run(this.#untilFinished(), END_MS)
    this.#verdict.count('faults', faults.count)
  }

  get flow() {
    return this.app.tm.workflow(Programs)
  }

  /** Repeats a call during an outage. */
  async persist<Result>(call: () => Promise<Result>): Promise<Result> {
    for (;;)
      try {
        return await call()
      } catch (error) {
        const { retriable, code } = error as TidemarkError
        if (!retriable && !['TRANSACTION_ABORTED', 'REQUEST_TIMED_OUT'].includes(code)) throw error
        await sleep(100, this.app.process.timers)
      }
  }

  async #start(program: Program): Promise<void> {
    const { name: id, nodes, end } = program
    const isTransactional = this.#chance() < 0.3
    await this.persist(() =>
      isTransactional ? this.app.tm.transaction((tx) => tx.start(this.flow, program, { id })) : this.flow.start(program, { id }),
    )
    for (const node of [...nodes, ...(typeof end === 'object' ? end.nodes : [])])
      if ((node.kind === 'wait' || node.kind === 'race') && node.signalMs < 0) this.#signal(id, node.name, node.event, 0)
    if (end === 'cancel') this.#later(pick(this.#chance, [10, 100, 1000, 10_000, 30_000]), () => this.flow.cancel(id))
  }

  /** Sends the event twice, with one id. */
  #signal(id: string, name: string, event: string, delayMs: number): void {
    if (this.#signalled.has(name)) return
    this.#signalled.add(name)
    const [{ flow }, options] = [this, { dedupe: name }]
    this.#later(delayMs + between(this.#chance, 0, 4), () => flow.signal(id, event, name, options))
    this.#later(delayMs, () => this.app.tm.transaction((tx) => tx.signal(flow, id, event, name, options)))
  }

  #later(ms: number, call: () => Promise<unknown>): void {
    this.app.process.timers.after(
      Math.max(0, ms),
      () => void this.persist(call).catch((error) => error.code === 'RUN_FINISHED' || this.#verdict.fail('call-failed', reasonOf(error))),
    )
  }

  async #untilFinished(): Promise<void> {
    for (;;) {
      const runs = await this.persist(() => Array.fromAsync(this.flow.list()))
      // As the manual advises, the operator deploys the code that reaches the undo functions, and retries.
      const stuck = runs.filter(({ state, reason }) => state === 'undo-failed' && reason.includes('which the deployed code does not reach'))
      const suspects = runs.filter(({ reason }) => this.#plan.mode === 'worker crashes' && reason.endsWith('crashing its workers'))
      if (suspects.length > 0) {
        this.#verdict.count('runs that were stopped after five crashes', suspects.length)
        for (const { id } of suspects) await this.persist(() => this.flow.retry(id))
      } else if (stuck.length > 0 && this.#plan.changesCode) {
        this.#verdict.count('undos that needed the earlier code')
        this.#code = 1 - this.#code
        await Promise.all([0, 1].map((slot) => Promise.resolve(this.#workers[slot]?.stop())))
        for (const { id } of stuck) await this.persist(() => this.flow.retry(id))
      } else if (runs.every(({ state }) => !['waiting', 'running', 'suspended'].includes(state))) return
      await sleep(500, this.app.process.timers)
    }
  }

  #startWorker(slot: number): void {
    const { changesCode, concurrency } = this.#plan
    const worker = this.#cluster.openClient(undefined, 1 + (slot % this.#plan.nodeCount))
    const deployment = { worker, code: this.#code, seen: this.seen, verdict: this.#verdict }
    const stopped = new AbortController()
    const options = { concurrency, lease: '1s', retry: { attempts: 3, backoff: 5 }, signal: stopped.signal, onError() {} } as const
    const ended = worker.tm.workflow(Programs).work((program, run) => execute(deployment, program, run), options)
    const exited = new Promise<void>((resolve) => worker.process.onDeath(resolve))
    void ended.catch((error) => this.#verdict.fail('worker-failed', reasonOf(error))).then(() => worker.process.kill())
    this.#workers[slot] = { client: worker, stop: () => (stopped.abort(), exited) }
    this.#intercept(worker)
    worker.process.onDeath(() => {
      if (changesCode && this.#chance() < 0.1) this.#code = 1 - this.#code
      this.#cluster.time.after(1, () => this.#startWorker(slot))
    })
  }

  #disturbWorker(slot: number): void {
    const { client, stop } = this.#workers[slot]!
    const kind = pick(this.#chance, ['stops', 'stops', 'stops', 'kills', 'pauses'])
    this.#verdict.count(`worker ${kind}`)
    if (kind === 'stops') void stop()
    else if (kind === 'kills') client.process.kill()
    else {
      client.process.pause()
      this.#cluster.time.after(between(this.#chance, 500, 2500), () => client.process.resume())
    }
  }

  /** A worker crashes before an append, and when it is repeated, while it is in flight. A node crashes while it has the append. */
  #intercept({ client, process }: SimClient): void {
    const { mode } = this.#plan
    const call = client.call.bind(client)
    if (mode !== 'worker crashes' && mode !== 'node crashes') return
    client.call = (name, request, ...rest) => {
      const appends = name === 'appendToRuns' ? (request as AppendToRunsRequest).appends : []
      const fresh = appends.filter((append) => append.entries.length > 0 || (append.action ?? { $case: 'alone' }).$case !== 'alone')
      const count = Math.min(...fresh.map((append) => this.#count(append)))
      if (mode === 'node crashes' && count === 1) this.#crashNode(fresh[0]!.id)
      if (mode === 'worker crashes' && count <= 2) {
        this.#verdict.count(mode)
        if (count === 1) return new Promise(() => process.kill())
        process.timers.after(pick(this.#chance, [0.1, 1, 3]), () => process.kill())
      }
      return call(name, request, ...rest)
    }
  }

  #count({ id, entries, action }: RunAppend): number {
    const { $case, value } = entries.find(({ entry }) => entry?.$case !== 'chunk')?.entry ?? {}
    const key = JSON.stringify([id, $case, (value as { name?: string })?.name, (value as { attempt?: number })?.attempt, action?.$case])
    this.#appends.set(key, (this.#appends.get(key) ?? 0) + 1)
    return this.#appends.get(key) as number
  }

  #crashNode(id: string): void {
    const cluster = this.#cluster
    const shardCount = cluster.image.topics.get(RUNS_TOPIC)?.partitions.length ?? 1
    const node = cluster.leaderOf(RUNS_TOPIC, shardOfJournal(Programs.topic.name, id, shardCount))
    cluster.time.after(between(this.#chance, 0.3, 4), () => {
      if (node?.isUp !== true) return
      this.#verdict.count('node crashes')
      node.losePower()
      cluster.time.after(50, () => node.start())
    })
  }
}
