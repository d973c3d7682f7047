/** Administration of the archive. The implementation is loaded on first use. */
import type { ClusterClient } from '../cluster-client.ts'
import type { TopicName } from '../topic.ts'
import type { AdminCall } from './admin-call.ts'
import type {
  ArchiveContents,
  ArchiveSourceOptions,
  ArchiveStatus,
  ArchiveStatusOptions,
  ArchiveVerification,
  RestoreClusterOptions,
  RestoredCluster,
  RestorePoint,
  RestoreTopicOptions,
  RestoreTopicResult,
  VerifyArchiveOptions,
} from './archive-types.ts'

/**
 * Administration of the archive: `tidemark.admin.archive`. All methods except `status` use the object store. They need `alter` on the
 * cluster, may take longer than `requestTimeout`, and throw `ARCHIVE_UNAVAILABLE` if the store is down.
 */
export class ArchiveAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Returns how far each partition is archived, and why the rest is waiting. */
  async status(options: ArchiveStatusOptions = {}): Promise<ArchiveStatus> {
    return (await import('./archive-calls.ts')).archiveStatus(this.#client, options)
  }

  /** Lists the clusters in a store, and the topics that can be restored from one of them: by default, from this cluster's archive. */
  async list(options: ArchiveSourceOptions = {}): Promise<ArchiveContents> {
    return (await import('./archive-calls.ts')).listArchive(this.#client, options)
  }

  /** Makes a node download the archive and verify its checksums. Missing and corrupt objects are returned as `problems`. */
  async verify(options: VerifyArchiveOptions = {}): Promise<ArchiveVerification> {
    return (await import('./archive-calls.ts')).verifyArchive(this.#client, options)
  }

  /** Takes a restore point that has all earlier writes, for example before a deployment. Resolves when it is in the store. */
  async createPoint(options: AdminCall = {}): Promise<RestorePoint> {
    return (await import('./archive-calls.ts')).createPoint(this.#client, options)
  }

  /**
   * Creates a topic from the archive. Resolves when the topic exists; `status` shows its partitions as `loading` until they are readable.
   * Needs `read` on the archived topic and `create` on the new one. Throws `NOT_IN_ARCHIVE` or `TOPIC_ALREADY_EXISTS`.
   */
  async restoreTopic(name: TopicName, options: RestoreTopicOptions = {}): Promise<RestoreTopicResult> {
    return (await import('./archive-calls.ts')).restoreTopic(this.#client, name, options)
  }

  /**
   * Restores a restore point of another cluster into this one, which must have no topics of its own. Webhooks, routes and schedules are
   * restored paused. Call it again to continue an interrupted restore.
   */
  async restoreCluster(options: RestoreClusterOptions = {}): Promise<RestoredCluster> {
    return (await import('./archive-calls.ts')).restoreCluster(this.#client, options)
  }
}
