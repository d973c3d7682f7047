/** Gives producer ids to the clients of this node, out of blocks that the controller allocates. */
import type { ActiveController } from '../../controller/active-controller.ts'
import type { NodeRun } from '../../controller/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'

export class ProducerIds {
  readonly #controller: ActiveController
  readonly #node: () => NodeRun
  #next = 0
  /** One past the last id of the present block. */
  #end = 0
  #refill: Promise<void> | undefined

  constructor(controller: ActiveController, node: () => NodeRun) {
    this.#controller = controller
    this.#node = node
  }

  /** Returns an id that no producer has ever had. */
  async take(): Promise<number> {
    while (this.#next >= this.#end) {
      this.#refill ??= this.#fetchBlock().finally(() => {
        this.#refill = undefined
      })
      await this.#refill
    }
    return this.#next++
  }

  async #fetchBlock(): Promise<void> {
    const { firstProducerId, nextProducerId } = await this.#controller.ask('allocateProducerIds', this.#node())
    // An empty block means that the controller is broken. Asking again at once would only keep both nodes busy.
    if (nextProducerId <= firstProducerId) throw new TidemarkError('UNAVAILABLE', 'the controller gives out no producer ids')
    this.#next = firstProducerId
    this.#end = nextProducerId
  }
}
