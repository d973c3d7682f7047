/** A consumer group member that a test starts and closes repeatedly. Each run must resume at the offset where the previous one ended. */
import type { GroupConsumer } from '../../../client/group/group-consumer.ts'
import type { SimClient } from '../cluster.ts'
import { type Scenario, TOPIC } from './scenario.ts'

export class GroupReader {
  readonly #scenario: Scenario
  readonly #client: SimClient
  #consumer: GroupConsumer<unknown, unknown> | undefined
  #ended: Promise<void> = Promise.resolve()
  /** The next expected offset of partition 0. */
  next = 0

  constructor(scenario: Scenario, name = 'g1') {
    this.#scenario = scenario
    this.#client = scenario.cluster.openClient(name)
  }

  /** Starts a consumer, whose first record must have the offset `next`. */
  begin(): void {
    const { cluster, history } = this.#scenario
    const consumer = this.#client.tm.consumer(TOPIC, {
      group: 'billing',
      start: 'earliest',
      stallTimeout: '20s',
      commit: { interval: '1s' },
    })
    this.#consumer = consumer as GroupConsumer<unknown, unknown>
    this.#ended = consumer
      .run(({ partition, offset, value }) => {
        const at = Number(offset)
        if (at !== this.next) cluster.oracles.broke(`a member of the group gets offset ${at} where ${this.next} comes next`)
        this.next = at + 1
        cluster.oracles.attempt(() => history.read(TOPIC, partition, at, String(value)))
      })
      .catch((error: unknown) => cluster.oracles.broke(`a member of the group ended: ${String(error)}`))
  }

  /** Closes the consumer, which commits all processed records. */
  async end(): Promise<void> {
    await this.#consumer?.close()
    await this.#ended
  }
}
