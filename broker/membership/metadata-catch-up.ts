/**
 * Brings the metadata of this node up to date before the node says that something does not exist, or where a log ends that it leads. So no
 * node contradicts what another one has already told the client.
 */
import type { ActiveController } from '../../controller/active-controller.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { createDeferred } from '../../runtime/deferred.ts'
import type { Timers } from '../../runtime/runtime.ts'

/** How long a caller waits at most when the metadata lags. */
const CATCH_UP_MS = 1000

/** A partition as a request names it. The id of the topic, if there is one, takes precedence over its name. */
interface RequestedPartition {
  readonly topic: string
  readonly topicId?: string | undefined
  readonly partition: number
}

export class MetadataCatchUp {
  readonly #controller: Pick<ActiveController, 'ask'>
  readonly #view: MetadataView
  readonly #timers: Timers
  #underWay: Promise<boolean> | undefined
  /**
   * Begins when the request under way is over. It is for callers that came meanwhile, because that request may have asked too early for
   * them.
   */
  #next: Promise<boolean> | undefined

  constructor(controller: Pick<ActiveController, 'ask'>, view: MetadataView, timers: Timers) {
    this.#controller = controller
    this.#view = view
    this.#timers = timers
  }

  /** Call this before an answer that depends on these topics: another node may already have answered that one of them was created. */
  async knowing(topics: Iterable<string>): Promise<void> {
    for (const topic of topics) {
      if (this.#view.image.topics.has(topic)) continue
      await this.present()
      return
    }
  }

  /**
   * Call this before refusing a request because its partition does not exist: the topic may have grown. Rejects with a retriable error if a
   * partition is unknown here and the controller cannot be reached.
   */
  async knowingPartitions(topic: string, records: readonly { readonly partition: number | undefined }[]): Promise<void> {
    const count = this.#view.image.topics.get(topic)?.partitions.length
    if (count === undefined || records.every(({ partition = 0 }) => partition < count) || (await this.present())) return
    const why = `this node knows ${count} partitions of ${topic} and cannot reach the controller to check for more`
    throw new TidemarkError('UNAVAILABLE', why, { outcome: 'failed' })
  }

  /**
   * Call this before reporting that one of these topics or partitions does not exist. Contacts the controller only if one is unknown here,
   * and then rejects as `requirePresent` does.
   */
  async knowingAll(partitions: readonly RequestedPartition[]): Promise<void> {
    const isKnown = ({ topic, topicId, partition }: RequestedPartition): boolean => {
      const { image } = this.#view
      const metadata = topicId === undefined ? image.topics.get(topic) : topicById(image, topicId)
      return metadata !== undefined && partition < metadata.partitions.length
    }
    if (!partitions.every(isKnown) && !(await this.present()) && !partitions.every(isKnown)) throw mayBeStale()
  }

  /** Like `present`, but rejects with the retriable `UNAVAILABLE` if the metadata cannot be confirmed to be current. */
  async requirePresent(): Promise<void> {
    if (!(await this.present())) throw mayBeStale()
  }

  /**
   * Resolves with true when this node knows everything that was decided before the call, and with false when nobody can say. There is only
   * one request under way, however many callers wait.
   */
  present(): Promise<boolean> {
    if (this.#underWay === undefined) return this.#start()
    this.#next ??= this.#underWay.then(() => this.#start())
    return this.#next
  }

  #start(): Promise<boolean> {
    this.#next = undefined
    const late = createDeferred<boolean>()
    const timer = this.#timers.after(CATCH_UP_MS, () => late.resolve(false))
    this.#underWay = Promise.race([this.#catchUp(), late.promise]).finally(() => {
      timer.cancel()
      this.#underWay = undefined
    })
    return this.#underWay
  }

  async #catchUp(): Promise<boolean> {
    try {
      const { metadataVersion } = await this.#controller.ask('readMetadataVersion', {})
      await this.#view.waitForVersion(metadataVersion - 1, { timeoutMs: CATCH_UP_MS })
      return this.#view.image.version >= metadataVersion
    } catch {
      // Without a controller the metadata of this node is the best there is.
      return false
    }
  }
}

function mayBeStale(): TidemarkError {
  const message = 'this node cannot confirm with the controller which topics and partitions exist'
  return new TidemarkError('UNAVAILABLE', message, { retryAfterMs: 100, outcome: 'failed' })
}
