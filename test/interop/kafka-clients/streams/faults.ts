/** Feeds a text to the word count in slices, and kills an instance or a node while each slice is being processed. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Tidemark } from '../../../../client/index.ts'
import type { NodeProcess } from '../../../support/node-process.ts'
import type { CommandProcess } from '../../../support/started-process.ts'
import { type Text, wordsOf } from './text.ts'

/** These names are also in `java/WordCount.java`. */
const [INPUT, OUTPUT, GROUP] = ['lines', 'counts', 'word-count']
const PARTITIONS = 6

/** A slice is written in this many steps, so that it spans several transactions. */
const STEPS = 40
const STEP_MS = 100
const POLL_MS = 100
/** Recovery can take a session timeout, a transaction timeout and a state restore, on a busy machine. */
const TIMEOUT_MS = 180_000

interface Fault {
  readonly name: string
  readonly victims: readonly (CommandProcess | NodeProcess)[]
  /** Whether the victims restart at once. Otherwise the survivors must first finish the slice. */
  readonly restartsAtOnce: boolean
}

export class FaultDrive {
  readonly #tm: Tidemark
  readonly #nodes: readonly NodeProcess[]
  readonly #instances: readonly CommandProcess[]
  /** The number of words written to the input. */
  #writtenCount = 0
  /** The numbers of records in the output: the committed ones, and all. */
  readonly #outputCounts = { committed: 0, all: 0 }
  #failure: Error | undefined

  constructor(tm: Tidemark, nodes: readonly NodeProcess[], instances: readonly CommandProcess[]) {
    this.#tm = tm
    this.#nodes = nodes
    this.#instances = instances
    for (const child of [...nodes, ...instances])
      child.onEnd = ({ told, exitCode, signal }) => {
        if (told === undefined) this.#failure ??= new Error(`a process exited unexpectedly (${exitCode ?? signal}); see ${child.logPath}`)
      }
  }

  /** Resolves when the application has processed the whole text. Rejects if it stalls, or if a process exits by itself. */
  async run({ lines }: Text, rounds: number): Promise<void> {
    for (const topic of [INPUT, OUTPUT]) await this.#tm.admin.createTopic(topic, { partitions: PARTITIONS })
    for (const kind of ['committed', 'all'] as const)
      this.#countOutput(kind).catch((cause: unknown) => (this.#failure ??= new Error(`cannot read ${OUTPUT}`, { cause })))
    for (const instance of this.#instances) instance.launch()
    const faults = Array.from({ length: rounds }, () => this.#faults()).flat()
    for (const [at, slice] of split(lines, faults.length).entries()) await this.#apply(faults[at] as Fault, slice)
    await this.#until('the group to have no lag', async () => {
      const { partitions } = await this.#tm.admin.groups.describe(GROUP)
      return partitions.every(({ lag }) => lag === 0n)
    })
  }

  #faults(): Fault[] {
    const [nodes, instances] = [this.#nodes, this.#instances]
    return [
      { name: 'no fault', victims: [], restartsAtOnce: true },
      { name: 'instance 1 killed and restarted', victims: instances.slice(0, 1), restartsAtOnce: true },
      ...nodes.map((node, at) => ({ name: `node ${at + 1} killed`, victims: [node], restartsAtOnce: false })),
      { name: 'instance 2 killed', victims: instances.slice(1), restartsAtOnce: false },
      { name: 'all nodes and instance 1 killed and restarted', victims: [...nodes, ...instances.slice(0, 1)], restartsAtOnce: true },
    ]
  }

  async #apply({ name, victims, restartsAtOnce }: Fault, lines: readonly string[]): Promise<void> {
    const startMs = performance.now()
    const restart = (): Promise<unknown> =>
      Promise.all(victims.map(async (victim) => ('port' in victim ? victim.start() : victim.launch())))
    const counts = this.#outputCounts
    const { committed } = counts
    const kill = async (): Promise<void> => {
      await this.#until('a commit', () => counts.committed > committed)
      const { all } = counts
      await Promise.all([sleep(2 * STEP_MS), this.#until('more output', () => counts.all > all || counts.committed >= this.#writtenCount)])
      await Promise.all(victims.map((victim) => victim.stop('SIGKILL')))
      if (restartsAtOnce) await restart()
    }
    await Promise.all([this.#write(lines), kill()])
    await this.#until(`${this.#writtenCount} committed records`, () => counts.committed >= this.#writtenCount)
    if (!restartsAtOnce) await restart()
    await this.#until('all replicas and instances to be back', () => this.#isRecovered())
    const seconds = ((performance.now() - startMs) / 1000).toFixed(0)
    console.log(`${name}: ${seconds} s; so far ${this.#writtenCount} words, ${counts.committed} of ${counts.all} output records committed`)
  }

  async #write(lines: readonly string[]): Promise<void> {
    const producer = this.#tm.producer()
    for (const step of split(lines, STEPS)) {
      this.#writtenCount += step.flatMap(wordsOf).length
      // The keys spread each step over all partitions.
      const records = step.map((value, at) => ({ key: String(at), value }))
      await Promise.all([producer.send(INPUT, records), sleep(STEP_MS)])
    }
  }

  async #countOutput(kind: 'committed' | 'all'): Promise<void> {
    for await (const { messages } of this.#tm.consumer(OUTPUT, { start: 'earliest', uncommitted: kind === 'all' }).batches())
      this.#outputCounts[kind] += messages.length
  }

  async #isRecovered(): Promise<boolean> {
    const { state, members } = await this.#tm.admin.groups.describe(GROUP)
    if (state !== 'stable' || members.length !== this.#instances.length) return false
    const { partitions } = await this.#tm.admin.describeTopic(OUTPUT)
    return partitions.every(({ isr }) => isr.length === this.#nodes.length)
  }

  async #until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
    const deadlineMs = performance.now() + TIMEOUT_MS
    while (this.#failure === undefined && !(await isDone())) {
      if (performance.now() > deadlineMs) throw new Error(`timed out waiting for ${what}; output: ${JSON.stringify(this.#outputCounts)}`)
      await sleep(POLL_MS)
    }
    if (this.#failure !== undefined) throw this.#failure
  }
}

/** Splits `all` into `count` parts of nearly equal length. */
function split<T>(all: readonly T[], count: number): T[][] {
  const startOf = (at: number): number => Math.floor((at * all.length) / count)
  return Array.from({ length: count }, (_, at) => all.slice(startOf(at), startOf(at + 1)))
}
