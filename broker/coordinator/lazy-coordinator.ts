/**
 * Loads a coordinator, such as the group or queue coordinator, on the first request or when its internal topic appears in the metadata. A
 * node that does not use the feature does not load its code.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import { invariant } from '../../runtime/invariant.ts'
import { Lazy } from '../../runtime/lazy.ts'

export class LazyCoordinator<Coordinator extends { close(reason: TidemarkError): void }> {
  readonly #lazy: Lazy<Coordinator>
  #present: Coordinator | undefined
  /** The reason passed to `close`. */
  #closed: TidemarkError | undefined

  constructor(create: () => Promise<Coordinator>) {
    this.#lazy = new Lazy(create)
  }

  /** The coordinator, or undefined if it has not been loaded yet. */
  get present(): Coordinator | undefined {
    return this.#present
  }

  /** The coordinator. Throws if `load` has not completed yet. */
  get loaded(): Coordinator {
    invariant(this.#present !== undefined, 'a coordinator is loaded before it is used')
    return this.#present
  }

  async load(): Promise<Coordinator> {
    const coordinator = await this.#lazy.load()
    if (this.#closed !== undefined) coordinator.close(this.#closed)
    this.#present = coordinator
    return coordinator
  }

  close(reason: TidemarkError): void {
    this.#closed ??= reason
    this.#present?.close(reason)
  }
}
