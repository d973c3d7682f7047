/** Loads the code for peer connections on first use, so that a single-node cluster never pays for it. */
import { Lazy } from '../../runtime/lazy.ts'
import type { Log } from '../../runtime/runtime.ts'
import type { PeerChannels } from './peer-channels.ts'

export class LazyChannels {
  readonly #channels: Lazy<PeerChannels>
  readonly #log: Log
  #isFailureLogged = false

  constructor(create: () => Promise<PeerChannels>, log: Log) {
    this.#channels = new Lazy(create)
    this.#log = log
  }

  /**
   * Loads the module for peer connections. Rejects if tidemark's files were removed or replaced by another version while the node was
   * running. The node must then be restarted.
   */
  async load(): Promise<PeerChannels> {
    try {
      return await this.#channels.load()
    } catch (error) {
      // Callers may retry frequently, so log the failure only once.
      if (!this.#isFailureLogged) this.#log.error('peers.unavailable', { error, hint: 'restart the node' })
      this.#isFailureLogged = true
      throw error
    }
  }

  async close(): Promise<void> {
    const channels = await this.#channels.loading?.catch(() => undefined)
    channels?.close()
  }
}
