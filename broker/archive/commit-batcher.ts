/** Sends the archive commits of all partitions of a node to the controller, with one request in flight. */
import type { CommitArchivesResponse } from '../../controller/requests/requests.ts'
import type { ArchiveCommit } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { NodeServices } from '../membership/services.ts'

const COMMITS_PER_REQUEST_MAX = 1000

type Pending = Pick<PromiseWithResolvers<void>, 'resolve' | 'reject'> & { readonly commit: ArchiveCommit }

export class CommitBatcher {
  readonly #node: Pick<NodeServices, 'config' | 'controller'>
  readonly #pending: Pending[] = []
  #isSending = false

  constructor(node: Pick<NodeServices, 'config' | 'controller'>) {
    this.#node = node
  }

  /** Resolves once the controller has committed the change. After a rejection it may still take effect. */
  commit(commit: ArchiveCommit): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#pending.push({ commit, resolve, reject })
      if (!this.#isSending) void this.#send()
    })
  }

  async #send(): Promise<void> {
    const { config, controller } = this.#node
    this.#isSending = true
    while (this.#pending.length > 0) {
      const batch = this.#pending.splice(0, COMMITS_PER_REQUEST_MAX)
      try {
        settle(batch, await controller.send('commitArchives', { nodeId: config.nodeId, commits: batch.map(({ commit }) => commit) }))
      } catch (error) {
        for (const { reject } of batch) reject(error)
      }
    }
    this.#isSending = false
  }
}

function settle(batch: readonly Pending[], { results }: CommitArchivesResponse): void {
  for (const [at, { resolve, reject }] of batch.entries()) {
    const error = results[at]?.error
    if (error === undefined) resolve()
    else reject(error)
  }
}
