/** Checks that no confirmed message is lost while workers and nodes are killed. */
import { setTimeout as delay } from 'node:timers/promises'
import { Program } from '../kafka-clients/program.ts'
import type { NodeProcess } from '../../support/node-process.ts'

const TIMEOUT_MS = 180_000
const MESSAGES_PER_STEP = 50

/**
 * Kills and restarts each node in turn, and kills the workers together with the second one. Clients connect to the first node, so their
 * workers must also reconnect. `commands` has the program of each client, by name.
 */
export async function checkCrashes(nodes: readonly NodeProcess[], commands: ReadonlyMap<string, readonly string[]>): Promise<void> {
  const workloads = Array.from(commands, ([name, command]) => new Workload(name, command))
  const progress = () => Promise.all(workloads.map((workload) => workload.progress()))
  for (const [at, node] of nodes.entries()) {
    await progress()
    console.log(`killing node ${at + 1}${at === 1 ? ' and the workers' : ''}`)
    if (at === 1) for (const workload of workloads) workload.replaceWorker()
    await node.stop('SIGKILL')
    await progress()
    await node.start()
  }
  await Promise.all(workloads.map((workload) => workload.finish()))
}

/** The publisher and the worker of one client. */
class Workload {
  readonly #name: string
  readonly #command: readonly string[]
  readonly #publisher: Program
  readonly #killedWorkers: Program[] = []
  #worker: Program

  constructor(name: string, command: readonly string[]) {
    this.#name = name
    this.#command = command
    this.#publisher = new Program(command, 'publish')
    this.#worker = new Program(command, 'work')
  }

  replaceWorker(): void {
    this.#worker.stop()
    this.#killedWorkers.push(this.#worker)
    this.#worker = new Program(this.#command, 'work')
  }

  async progress(): Promise<void> {
    const advance = (program: Program, what: string): Promise<void> => {
      const target = program.lines.length + MESSAGES_PER_STEP
      return this.#until(program, `further messages are ${what}`, () => program.lines.length >= target)
    }
    await Promise.all([advance(this.#publisher, 'confirmed'), advance(this.#worker, 'processed')])
  }

  async finish(): Promise<void> {
    this.#publisher.stop()
    await this.#publisher.printed(Number.POSITIVE_INFINITY)
    const confirmed = new Set(this.#publisher.lines)
    const processed = (): string[] => [...this.#killedWorkers, this.#worker].flatMap(({ lines }) => lines)
    await this.#until(this.#worker, 'all confirmed messages are processed', () => confirmed.isSubsetOf(new Set(processed())))
    this.#worker.stop()
    console.log(`${this.#name}: ${confirmed.size} confirmed, none lost, ${processed().length - new Set(processed()).size} repeated`)
  }

  async #until(program: Program, what: string, isDone: () => boolean): Promise<void> {
    for (const deadlineMs = performance.now() + TIMEOUT_MS; !isDone(); await delay(50))
      if (program.hasEnded || performance.now() > deadlineMs)
        throw new Error(`${this.#name} ${program.hasEnded ? 'exited' : 'timed out'} before ${what}:\n${program.errors.slice(-4000)}`)
  }
}
