/** Sends a steady stream of tasks through a framework while a worker and nodes are killed, and checks that every confirmed task runs. */
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { NodeProcess } from '../../support/node-process.ts'
import { Application, errorsOf } from './application.ts'
import { confinedTo, createQueue, createUser, type Permissions, type SecuredCluster } from './cluster.ts'

const PRODUCER: Permissions = { topic: ['write'], group: [] }
const WORKER: Permissions = { topic: ['read'], group: ['read'] }
/** Celery retries a task by sending it again. */
const CELERY_WORKER: Permissions = { ...WORKER, topic: ['read', 'write'] }

/** The number of tasks that are sent before the first fault, and after each. */
const PHASE_TASKS = 50
/** Lets a premature acknowledgement of the stalled task reach the queue, so that the kill would lose the task. */
const STALL_MS = 2000
const STEP_MS = 25
const TIMEOUT_MS = 120_000

export class FaultRun {
  readonly #cluster: SecuredCluster
  readonly #queue: string
  readonly #endpoint: NodeProcess
  readonly #application: Application
  #isFeeding = true
  /** Whether a broken worker is restarted, as by a process supervisor. Otherwise it fails the run. */
  #isSupervised = false
  #restartCount = 0

  private constructor(cluster: SecuredCluster, queue: string, endpoint: NodeProcess, application: Application) {
    this.#cluster = cluster
    this.#queue = queue
    this.#endpoint = endpoint
    this.#application = application
  }

  /** Creates a queue and its users, and starts the framework's programs with a follower as their endpoint. */
  static async start(cluster: SecuredCluster, queue: string, command: readonly string[]): Promise<FaultRun> {
    const producer = await createUser(cluster, `${queue}-producer`, queue, PRODUCER)
    const worker = await createUser(cluster, `${queue}-worker`, queue, queue.startsWith('celery') ? CELERY_WORKER : WORKER)
    await createQueue(cluster, queue)
    // The last replica does not become the leader in the first failover.
    const endpoint = (await partitionOf(cluster, queue)).followers.at(-1) as NodeProcess
    const words = [`TMPDIR=${cluster.directory}`, `QUEUE=${queue}`, `STALL_FILE=${stallFileOf(cluster)}`, ...command]
    const application = new Application([...confinedTo(endpoint, producer), ...words], [...confinedTo(endpoint, worker), ...words])
    return new FaultRun(cluster, queue, endpoint, application)
  }

  /** Applies the faults, and prints a line for each. With `killsEveryNode`, the other two nodes follow the leader, one at a time. */
  async run(killsEveryNode: boolean): Promise<void> {
    try {
      await this.#progress()
      const { leader, followers } = await partitionOf(this.#cluster, this.#queue)
      if (leader === this.#endpoint) throw new Error('the endpoint became the leader before the first fault')
      await this.#killWorker()
      await this.#killNode(leader, 'a worker and the leader')
      if (!killsEveryNode) return
      await this.#progress()
      await this.#killNode(followers.find((node) => node !== this.#endpoint) as NodeProcess, 'the second node')
      await this.#progress()
      await this.#killEndpoint()
    } finally {
      this.#application.stop(join(this.#cluster.directory, this.#queue))
    }
  }

  /** Kills a worker in the middle of a task, which can then complete only by redelivery. */
  async #killWorker(): Promise<void> {
    const application = this.#application
    writeFileSync(stallFileOf(this.#cluster), '')
    await application.submit('stalled')
    await this.#until('a worker to stall', () => application.stalledWorkers.length > 0)
    rmSync(stallFileOf(this.#cluster))
    const killMs = performance.now() + STALL_MS
    await this.#until('the time of the kill', () => performance.now() >= killMs)
    for (const worker of application.stalledWorkers) application.replace(worker)
  }

  /** The surviving nodes must deliver every task before the node restarts. */
  async #killNode(node: NodeProcess, fault: string): Promise<void> {
    await node.stop('SIGKILL')
    await this.#progress()
    await this.#drain(fault)
    await node.start()
    await this.#until('all replicas to be in sync', () => isInSync(this.#cluster))
  }

  async #killEndpoint(): Promise<void> {
    await this.#endpoint.stop('SIGKILL')
    this.#isSupervised = true
    await Promise.all([this.#application.submit('plain'), this.#endpoint.start()])
    await this.#progress()
    await this.#drain("the endpoint's node")
    await this.#until('all replicas to be in sync', () => isInSync(this.#cluster))
  }

  async #progress(): Promise<void> {
    const application = this.#application
    const { sent, submitted } = application
    this.#isFeeding = true
    await this.#until(`${PHASE_TASKS} more tasks to be sent`, () => application.sent.length >= sent.length + PHASE_TASKS)
    await this.#until('each worker to complete a new task', () => application.areAllWorkingSince(submitted.length))
  }

  async #drain(fault: string): Promise<void> {
    const application = this.#application
    this.#isFeeding = false
    await this.#until('every task to be done', () => application.pendingSendCount === 0 && application.unfinished.length === 0)
    await this.#until('every message to be deleted', async () => {
      const [queue] = await this.#cluster.admin.queues.describe({ topic: this.#queue })
      return queue !== undefined && queue.error === undefined && queue.ready + queue.delayed + queue.leased === 0
    })
    const { sent, failed, done } = application
    const totals = `${sent.length} tasks sent, none lost, ${done.length - new Set(done).size} repeated, ${failed.length} sends failed`
    console.log(`  ${fault} killed: so far ${totals}, ${this.#restartCount} workers restarted`)
  }

  async #until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
    const application = this.#application
    const deadlineMs = performance.now() + TIMEOUT_MS
    do {
      if (performance.now() > deadlineMs) {
        const { unfinished } = application
        throw new Error(`timed out waiting for ${what}; ${unfinished.length} tasks are unfinished: ${unfinished.slice(0, 10).join(', ')}`)
      }
      if (this.#isFeeding) await application.feed()
      await sleep(STEP_MS)
      application.check()
      for (const worker of application.brokenWorkers) {
        if (!this.#isSupervised) throw new Error(`a worker has stopped:\n${errorsOf(worker)}`)
        application.replace(worker)
        this.#restartCount++
      }
    } while (!(await isDone()))
  }
}

async function partitionOf({ admin, nodes }: SecuredCluster, queue: string): Promise<{ leader: NodeProcess; followers: NodeProcess[] }> {
  const [partition] = (await admin.describeTopic(queue)).partitions
  const leader = nodes[(partition?.leader ?? 0) - 1]
  if (partition === undefined || leader === undefined) throw new Error(`the queue ${queue} has no leader`)
  return { leader, followers: partition.replicas.flatMap((id) => nodes[id - 1] ?? []).filter((node) => node !== leader) }
}

/** Includes the internal topics, which store the state of the queues. */
async function isInSync({ admin }: SecuredCluster): Promise<boolean> {
  const topics = await admin.listTopics()
  return topics.every(({ partitions }) => partitions.every(({ isr, replicas }) => isr.length === replicas.length))
}

function stallFileOf({ directory }: SecuredCluster): string {
  return join(directory, 'stall')
}
