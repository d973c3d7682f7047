/**
 * Synchronizes this node's metadata with the controller before the node reports that something does not exist, or reports the end of a log
 * that it leads. This prevents a node from contradicting a response that the client has already received from another node.
 */
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { CATCH_UP_MS } from '../../controller/liveness/node-conditions.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timers } from '../../runtime/runtime.ts'

/** A partition identified in a request. The topic id, if present, takes precedence over the name. */
interface RequestedPartition {
  readonly topic: string
  readonly topicId?: string | undefined
  readonly partition: number
}

export class MetadataCatchUp {
  readonly #controller: Pick<ActiveController, 'send'>
  readonly #view: MetadataView
  readonly #timers: Timers
  #inFlight: Promise<boolean> | undefined
  /**
   * The synchronization that starts after the one in flight. Callers that arrive meanwhile share it, because the in-flight request may
   * predate changes that they must see.
   */
  #next: Promise<boolean> | undefined

  constructor(controller: Pick<ActiveController, 'send'>, view: MetadataView, timers: Timers) {
    this.#controller = controller
    this.#view = view
    this.#timers = timers
  }

  /**
   * Synchronizes the metadata if any of these topics is unknown on this node, because another node may already have confirmed the topic's
   * creation. Resolves to false if the synchronization fails.
   */
  async lookForTopics(topics: readonly string[]): Promise<boolean> {
    return this.#knowsAll(topics) || this.sync()
  }

  /** Like `lookForTopics`, for a caller that treats an unknown topic as nonexistent. Rejects if that cannot be confirmed. */
  async ensureTopics(topics: readonly string[]): Promise<void> {
    if (!(await this.lookForTopics(topics))) this.requireKnown(topics)
  }

  /** Throws the retriable `UNAVAILABLE` if any of these topics is unknown on this node. Call this after a failed synchronization. */
  requireKnown(topics: readonly string[]): void {
    if (!this.#knowsAll(topics)) throw staleMetadataError()
  }

  /**
   * Synchronizes the metadata if a record names a partition that this node does not know, because partitions may just have been added. Call
   * this before rejecting a request for a missing partition. Rejects with a retriable error if the synchronization fails.
   */
  async ensurePartitions(topic: string, records: readonly { readonly partition: number | undefined }[]): Promise<void> {
    const count = this.#view.image.topics.get(topic)?.partitions.length
    if (count === undefined || records.every(({ partition = 0 }) => partition < count) || (await this.sync())) return
    const why = `this node knows ${count} partitions of ${topic} and cannot reach the controller to check for more`
    throw new TidemarkError('UNAVAILABLE', why, { outcome: 'failed' })
  }

  /**
   * Synchronizes the metadata if any of these topics or partitions is unknown on this node. Call this before reporting that one does not
   * exist. Rejects with the retriable `UNAVAILABLE` if the synchronization fails and one is still unknown.
   */
  async ensureAll(partitions: readonly RequestedPartition[]): Promise<void> {
    const isKnown = ({ topic, topicId, partition }: RequestedPartition): boolean => {
      const { image } = this.#view
      const metadata = topicId === undefined ? image.topics.get(topic) : topicById(image, topicId)
      return metadata !== undefined && partition < metadata.partitions.length
    }
    if (!partitions.every(isKnown) && !(await this.sync()) && !partitions.every(isKnown)) throw staleMetadataError()
  }

  /** Like `sync`, but rejects with the retriable `UNAVAILABLE` if the metadata cannot be confirmed to be current. */
  async requireSync(): Promise<void> {
    if (!(await this.sync())) throw staleMetadataError()
  }

  /**
   * Resolves to true once this node has applied all metadata committed before the call, or to false if that cannot be confirmed in time. At
   * most one request is in flight, regardless of the number of callers.
   */
  sync(): Promise<boolean> {
    if (this.#inFlight === undefined) return this.#start()
    this.#next ??= this.#inFlight.then(() => this.#start())
    return this.#next
  }

  #knowsAll(topics: readonly string[]): boolean {
    return topics.every((topic) => this.#view.image.topics.has(topic))
  }

  #start(): Promise<boolean> {
    this.#next = undefined
    const timedOut = Promise.withResolvers<boolean>()
    const timer = this.#timers.after(CATCH_UP_MS, () => timedOut.resolve(false))
    this.#inFlight = Promise.race([this.#catchUp(), timedOut.promise]).finally(() => {
      timer.cancel()
      this.#inFlight = undefined
    })
    return this.#inFlight
  }

  async #catchUp(): Promise<boolean> {
    try {
      const { metadataVersion } = await this.#controller.send('readMetadataVersion', {})
      await this.#view.waitForVersion(metadataVersion - 1, { timeoutMs: CATCH_UP_MS })
      return this.#view.image.version >= metadataVersion
    } catch {
      // Without a controller, callers fall back to the local metadata.
      return false
    }
  }
}

/** The error of a read or a write on a node that is overtaken. */
export function overtakenError(): TidemarkError {
  return new TidemarkError('NOT_LEADER', 'the metadata of this node is out of date', { retryAfterMs: 100, outcome: 'failed' })
}

function staleMetadataError(): TidemarkError {
  const message = 'this node cannot confirm with the controller which topics and partitions exist'
  return new TidemarkError('UNAVAILABLE', message, { retryAfterMs: 100, outcome: 'failed' })
}
