/** Issues producer ids to this node's clients from blocks that the controller allocates. */
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import type { NodeIncarnation } from '../../controller/requests/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'

export class ProducerIds {
  readonly #controller: ActiveController
  readonly #node: () => NodeIncarnation
  #next = 0
  /** Exclusive end of the current block. */
  #end = 0
  #refill: Promise<void> | undefined

  constructor(controller: ActiveController, node: () => NodeIncarnation) {
    this.#controller = controller
    this.#node = node
  }

  /**
   * Returns an id that has never been issued before, and discards the ids that `isSuitable` rejects. The search of a block is synchronous:
   * if concurrent callers took turns, each could keep discarding exactly the ids that the others need.
   */
  async take(isSuitable: (producerId: number) => boolean = () => true): Promise<number> {
    for (;;) {
      while (this.#next < this.#end) {
        const producerId = this.#next++
        if (isSuitable(producerId)) return producerId
      }
      this.#refill ??= this.#fetchBlock().finally(() => {
        this.#refill = undefined
      })
      await this.#refill
    }
  }

  async #fetchBlock(): Promise<void> {
    const { firstProducerId, nextProducerId } = await this.#controller.send('allocateProducerIds', this.#node())
    // An empty block indicates a faulty controller. Fail the call, because requesting another block immediately would cause a busy loop.
    if (nextProducerId <= firstProducerId) throw new TidemarkError('UNAVAILABLE', 'the controller returned an empty block of producer ids')
    this.#next = firstProducerId
    this.#end = nextProducerId
  }
}
