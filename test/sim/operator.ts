/**
 * A simulated operator that works during the faults: it reassigns replicas, elects preferred leaders, changes settings, and creates and
 * deletes topics.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { SimClient, SimCluster } from './cluster.ts'
import { between, type Chance, pick } from '../support/random.ts'

const REPLICAS = 3

export class Operator {
  readonly #cluster: SimCluster
  readonly #chance: Chance
  readonly #topics: readonly string[]
  readonly #client: SimClient
  #count = 0
  #isStopped = false

  constructor(cluster: SimCluster, chance: Chance, topics: readonly string[]) {
    this.#cluster = cluster
    this.#chance = chance
    this.#topics = topics
    this.#client = cluster.openClient('o1')
  }

  start(): void {
    const { timers } = this.#client.process
    const pauseMs = (): number => this.#cluster.pace * between(this.#chance, 100, 1500)
    const again = (): void => {
      if (this.#isStopped) return
      this.#act().then(
        () => timers.after(pauseMs(), again),
        (error: unknown) => {
          this.#cluster.trace.say('o1', `was refused: ${TidemarkError.from(error).code}`)
          timers.after(pauseMs(), again)
        },
      )
    }
    timers.after(pauseMs(), again)
  }

  stop(): void {
    this.#isStopped = true
  }

  #act(): Promise<unknown> {
    const { admin } = this.#client.tm
    const topic = pick(this.#chance, this.#topics)
    const kind = this.#chance()
    this.#cluster.trace.say('o1', `acts on ${topic} (${kind.toFixed(2)})`)
    if (kind < 0.3) return admin.cluster.reassign(topic, 0, this.#someNodes())
    if (kind < 0.35) return admin.cluster.reassign(topic, 0, undefined)
    if (kind < 0.55) return admin.cluster.electLeaders([{ topic }])
    if (kind < 0.75)
      return admin.alterConfigs(topic, {
        set: { 'min.insync.replicas': pick(this.#chance, this.#cluster.seed % 2 === 0 ? ['1', '2'] : ['2', '3']) },
      })
    const name = `other-${this.#count++ % 3}`
    if (kind >= 0.9) return admin.deleteTopic(name)
    // Runs with an odd seed may lose a disk, so these topics also need min.insync.replicas=2. Until the node with the lost disk is fenced,
    // it may be assigned a replica and become the last ISR member.
    const configs = this.#cluster.seed % 2 === 0 ? {} : { 'min.insync.replicas': '2' }
    return admin.createTopic(name, { partitions: 2, replicas: this.#chance() < 0.5 ? 2 : REPLICAS, configs })
  }

  #someNodes(): number[] {
    const ids = this.#cluster.nodes.map(({ nodeId }) => nodeId)
    while (ids.length > REPLICAS) ids.splice(Math.floor(this.#chance() * ids.length), 1)
    for (let at = ids.length - 1; at > 0; at--) {
      const other = Math.floor(this.#chance() * (at + 1))
      ;[ids[at], ids[other]] = [ids[other] as number, ids[at] as number]
    }
    return ids
  }
}
