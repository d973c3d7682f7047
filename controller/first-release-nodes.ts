/**
 * Prevents writing metadata records that would make a node of the first release, 0.1.0, exit.
 *
 * Users, ACLs, quotas, group settings and webhooks were added before feature levels existed. Some nodes at level 1 therefore support them
 * and some do not, and their registrations look the same. The first release is recognized by its heartbeats instead, which contain no clock
 * reading. The result is kept in memory, so it covers only nodes that have sent a heartbeat to this controller.
 */
import type { MetadataRecord } from '../protocol/gen/tidemark/v1/metadata.ts'
import { upgradeRequired } from './metadata/feature-levels.ts'
import type { MetadataImage } from './metadata/image.ts'
import type { HeartbeatRequest } from './requests/requests.ts'

type RecordKind = NonNullable<MetadataRecord['record']>['$case']

/** The kinds of records that the first release cannot apply, with the features that write them. */
const UNREADABLE: Readonly<Partial<Record<RecordKind, string>>> = {
  access: 'users, tokens, ACLs and quotas',
  groupConfig: 'group settings and paused groups',
  push: 'webhooks',
}

export class FirstReleaseNodes {
  /** The node epoch of each first-release node, by node id. An upgraded node registers with a new epoch, so its entry no longer matches. */
  readonly #epochs = new Map<number, number>()

  observe({ nodeId, nodeEpoch, clockMs }: HeartbeatRequest): void {
    if (clockMs === undefined) this.#epochs.set(nodeId, nodeEpoch)
    else this.#epochs.delete(nodeId)
  }

  /** Throws `UPGRADE_REQUIRED` if one of the records would stop a node of the first release. */
  checkReadable(image: MetadataImage, records: readonly MetadataRecord[]): void {
    // If the metadata already has records that the first release cannot apply, its nodes have already exited. Rejecting further records
    // would only block changes such as revoking a token.
    if (image.access.size > 0 || image.groupConfigs.size > 0 || image.pushes.size > 0) return
    const outdated = [...image.nodes.values()].filter(({ nodeId, nodeEpoch }) => this.#epochs.get(nodeId) === nodeEpoch)
    if (outdated.length === 0) return
    for (const { record } of records) {
      const title = record && UNREADABLE[record.$case]
      if (title !== undefined) throw upgradeRequired(title, outdated)
    }
  }
}
