/** The fixture of the scenarios for job options. */
import type { QueueSettings } from '../../../broker/config/node-config.ts'
import { queueKey } from '../../../broker/queues/state/queue-records.ts'
import type { AddOptions, RunningJob } from '../../../client/index.ts'
import type { SimClient } from '../cluster.ts'
import '../job-modules.ts'
import { openQueue } from '../pipelines/jobs/outcome.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { play, type Scenario, type ScenarioOptions, TOPIC } from './scenario.ts'

export const STATE = '__queue_state'
/** A second topic, for dependencies. */
export const PARTS = 'parts'

export class Jobs {
  readonly started: string[] = []
  app: SimClient
  readonly #s: Scenario

  constructor(s: Scenario) {
    this.#s = s
    this.app = s.cluster.openClient('app')
  }

  add(value: string, options: AddOptions<string> = {}, topic = TOPIC): Promise<string> {
    return this.#s.cluster.run(openQueue(this.app.tm, topic).add(value, options))
  }

  /** The job's result, or the code and the message of the error. */
  result(id: string, topic = TOPIC): Promise<string> {
    const result = openQueue(this.app.tm, topic).result(id, { onWarning() {} })
    return this.#s.cluster.run(result.catch(({ code, message }) => `${code}: ${message}`))
  }

  cancel(id: string, topic = TOPIC): Promise<boolean> {
    return this.#s.cluster.run(openQueue(this.app.tm, topic).cancel(id, { onWarning() {} }))
  }

  /** Starts a worker, and returns the function that kills it. A job's result is its value, unless the handler returns another. */
  work(topic = TOPIC, handler?: (job: RunningJob<string, string>) => Promise<string | string[] | void>): () => void {
    const { tm, process } = this.#s.cluster.openClient()
    const run = async (job: RunningJob<string, string>): Promise<string> => {
      this.started.push(String(job.value))
      return String((await handler?.(job)) ?? job.value)
    }
    void openQueue(tm, topic).work(run, { ordering: 'key', concurrency: 4, onError() {} })
    return () => process.kill()
  }

  /** The state of the job options of `TOPIC`. Partition -2 has the claims. */
  options(partition = 0) {
    const key = queueKey({ group: 'g', topicId: this.#s.cluster.image.topics.get(TOPIC)?.topicId ?? '', partition })
    return this.#coordinator?.shards()[0]?.entities.get(key)?.state.options
  }

  untilBlocked(count: number): Promise<void> {
    return this.#s.until(`${count} jobs are blocked`, () => this.options()?.blocked.size === count)
  }

  get warnings(): string {
    const queues = this.#coordinator?.list().queues ?? []
    return queues.flatMap(({ warnings }) => warnings.map(({ code, message }) => `${code}: ${message}`)).join('\n')
  }

  /** Suspends a single node for a long time, which is faster than simulating it. No worker may be running. */
  async skip(ms: number): Promise<void> {
    const { life } = this.#s.node(1)
    life?.process.pause()
    await this.#s.advance(ms)
    life?.process.resume()
    await this.#s.advance(3000)
  }

  /** Moves a partition to these nodes, and makes the first one its leader. */
  async place(topic: string, partition: number, nodeIds: number[]): Promise<void> {
    const { cluster, admin } = this.#s
    await cluster.run(admin.cluster.reassign(topic, partition, nodeIds))
    await this.#s.until(
      'the move has ended',
      () =>
        cluster.stateOf(topic, partition)?.replicas.join() === nodeIds.join() &&
        cluster.stateOf(topic, partition)?.isr.length === nodeIds.length,
    )
    await cluster.run(admin.cluster.electLeaders([{ topic }]))
  }

  get #coordinator() {
    return this.#s.cluster.leaderOf(STATE)?.life?.inside?.broker()?.queues.coordinator
  }
}

export function withJobs(
  { queues, ...options }: ScenarioOptions & { readonly queues?: Partial<QueueSettings> },
  script: (s: Scenario, jobs: Jobs) => Promise<void>,
): Promise<void> {
  const config = {
    ...CALM_CONFIG,
    retentionCheckMs: 1000,
    compactionCheckMs: 1000,
    ...options.config,
    queues: { ...CALM_CONFIG.queues, ...queues },
  }
  return play({ ...options, config }, async (s) => {
    s.acceptDeletion()
    await s.cluster.run(s.admin.createTopic(PARTS, { partitions: 1, configs: { 'min.insync.replicas': '1' } }))
    await s.cluster.run(s.admin.growTopic(TOPIC, 2))
    await script(s, new Jobs(s))
  })
}
