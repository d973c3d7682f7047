/**
 * Groups and queues, which a node coordinates for others. Each kind is loaded when somebody asks for one, or when the metadata has the topic
 * in which they are kept. So a node without them does not pay for them.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import { invariant } from '../../runtime/invariant.ts'
import { Lazy } from '../../runtime/lazy.ts'

export class LazyCoordinator<Coordinator extends { close(reason: TidemarkError): void }> {
  readonly #lazy: Lazy<Coordinator>
  #present: Coordinator | undefined
  /** Why it is closed. */
  #closed: TidemarkError | undefined

  constructor(create: () => Promise<Coordinator>) {
    this.#lazy = new Lazy(create)
  }

  /** Undefined before it is loaded. */
  get present(): Coordinator | undefined {
    return this.#present
  }

  /** Only for callers that have loaded it. */
  get loaded(): Coordinator {
    invariant(this.#present !== undefined, 'a coordinator is loaded before anything is asked of it')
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
