/** Seeded workloads against real nodes, checked by `sqs-model.ts`. `SQS_MODEL_SEEDS=100` runs more seeds. */
import type { Message } from '@aws-sdk/client-sqs'
import { describe, expect, it } from 'vitest'
import { streamOf } from '../../support/random.ts'
import { FIFO, redriveTo, type TestQueue } from '../../support/sqs.ts'
import { queueSettings, times } from '../jobs/job-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { type ModelMessage, SqsModel } from './sqs-model.ts'
import { shareSqs } from './sqs-support.ts'

const SEEDS = times(Number(process.env['SQS_MODEL_SEEDS'] ?? 4), (seed) => seed)
const STEPS = 100

class Workload {
  readonly model: SqsModel
  readonly #cluster: Deployment
  readonly #queue: TestQueue
  readonly #targets: ReadonlyMap<string, TestQueue>
  readonly #chance: () => number
  readonly #isFifo: boolean
  /** The messages of stalled consumers. */
  readonly #held: Message[] = []
  #visibility = '600'

  constructor(cluster: Deployment, queue: TestQueue, targets: ReadonlyMap<string, TestQueue>, seed: number) {
    this.#cluster = cluster
    this.#queue = queue
    this.#targets = targets
    this.#chance = streamOf(seed, 'sqs')
    this.#isFifo = queue.at.QueueUrl.endsWith('.fifo')
    this.model = new SqsModel(this.#isFifo)
  }

  step(number: number): Promise<void> {
    const send = () => this.#send(`message ${number}`)
    const stall = () => this.#stall()
    const fail = () => this.#consume(this.#pick([1, 3]), () => false)
    const work = () => this.#consume(this.#pick([1, 3]), ({ isPoison }) => !isPoison)
    const changes = [() => this.setPolicy(this.#chance() < 0.6), () => this.#setAttributes()]
    return this.#pick([send, send, send, stall, stall, fail, work, () => this.#release(), ...changes])()
  }

  async setPolicy(isSet: boolean): Promise<void> {
    const policy = isSet ? { target: this.#pick([...this.#targets.keys()]), maxReceiveCount: this.#pick([1, 2, 5]) } : undefined
    await this.#queue.set(policy ? redriveTo(policy.target, policy.maxReceiveCount) : { RedrivePolicy: '' })
    await this.#cluster.untilInSync()
    this.model.setPolicy(policy)
  }

  /** Runs one consumer until only poison messages are deliverable, and it has received each of them. With a policy, none may remain. */
  async drain(hasPolicy: boolean): Promise<void> {
    await this.#release()
    const failed = new Set<ModelMessage>()
    const awaited = async (): Promise<string[]> => {
      await this.#consume(1, (message) => {
        if (message.isPoison) failed.add(message)
        return !message.isPoison
      })
      await this.#collectLetters()
      return this.model.deliverable.filter((message) => hasPolicy || !failed.has(message)).map(({ body }) => body)
    }
    await expect.poll(awaited, { interval: 1 }).toEqual([])
  }

  async #send(body: string): Promise<void> {
    const group = this.#pick(['a', 'b', 'c', 'd', 'e'])
    await this.#queue.send(body, { MessageGroupId: group })
    this.model.sent(body, group, this.#chance() < 0.3)
  }

  async #setAttributes(): Promise<void> {
    this.#visibility = this.#pick(['0', '600'])
    await this.#queue.set({ VisibilityTimeout: this.#visibility, DelaySeconds: this.#isFifo ? '0' : this.#pick(['0', '0', '0', '1']) })
    await this.#cluster.untilInSync()
  }

  async #consume(MaxNumberOfMessages: number, succeeds: (message: ModelMessage) => boolean): Promise<void> {
    for (const message of await this.#queue.receive({ MaxNumberOfMessages, VisibilityTimeout: 600 })) {
      if (succeeds(this.model.received(message))) {
        await this.#queue.delete(message)
        this.model.deleted(message)
      } else await this.#return(message)
    }
  }

  /** Receives with the queue's visibility timeout, and does not respond. */
  async #stall(): Promise<void> {
    for (const message of await this.#queue.receive({ MaxNumberOfMessages: 2 })) {
      this.model.received(message)
      if (this.#visibility === '0') this.model.returned(message)
      else this.#held.push(message)
    }
  }

  async #release(): Promise<void> {
    for (const message of this.#held.splice(0)) await this.#return(message)
  }

  async #return(message: Message): Promise<void> {
    await this.#queue.hide(message, 0)
    this.model.returned(message)
  }

  async #collectLetters(): Promise<void> {
    for (const [name, target] of this.#targets)
      for (const letter of await target.receive()) {
        this.model.deadLettered(letter, name)
        await target.delete(letter)
      }
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[Math.floor(this.#chance() * items.length)] as Item
  }
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const shared = shareSqs(deploy, { settings: { ...queueSettings({}), retentionCheckMs: 500 } })

  it.each(SEEDS)('every message is received, dead-lettered or expired (seed %i)', async (seed) => {
    const [suffix, type] = seed % 2 === 0 ? ['', {}] : ['.fifo', FIFO]
    const [name, endsWithPolicy] = [`work-${seed}${suffix}`, seed % 4 >= 2]
    const create = (queueName: string) => shared.create(queueName, { ...type, VisibilityTimeout: '600' })
    const targets = new Map<string, TestQueue>()
    for (const target of [`first-${name}`, `second-${name}`]) targets.set(target, await create(target))
    const queue = await create(name)
    const workload = new Workload(shared.cluster, queue, targets, 2 * seed + Number(isSecured))
    for (let step = 0; step < STEPS; step++) await workload.step(step)
    await workload.setPolicy(endsWithPolicy)
    await workload.drain(endsWithPolicy)
    // The SQS API does not accept a retention period below a minute.
    const { admin } = shared.cluster.tm
    await admin.alterConfigs(name, { set: { 'jobs.retention.ms': '1s' } })
    for (const one of [queue, ...targets.values()]) await expect.poll(() => one.counts()).toEqual([0, 0, 0])
    expect(await admin.queues.describe({ topic: name })).toMatchObject([{ expired: workload.model.remaining.size }])
  })
})
