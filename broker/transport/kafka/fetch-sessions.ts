/**
 * The ids, epochs and limits of Kafka fetch sessions (KIP-227).
 *
 * A session belongs to the connection that opened it, and so to its principal, and ends with that connection. A connection has at most one
 * session. A consumer that gets no session, or loses it, sends full fetch requests.
 */
import { TOPIC_NAME_MAX_LENGTH } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { FetchSession, type SessionDeps } from '../../records/fetch-session.ts'
import { FETCH_PARTITIONS_MAX, type FetchPartition } from '../../records/operations/fetch.ts'
import { KAFKA_CODE } from './errors.ts'

/** Maximum number of partitions in all sessions of a node. Every session has at least one. */
export const CACHED_PARTITIONS_MAX = 100_000
const INT32_MAX = 2 ** 31 - 1

export interface SessionRequest {
  readonly sessionId: number
  /** -1: a full fetch without a session. 0: a full fetch that opens a session. Higher: an incremental fetch. */
  readonly sessionEpoch: number
  readonly hasTopicIds: boolean
  readonly partitions: readonly FetchPartition[]
  readonly forgotten: readonly { readonly topic: string; readonly topicId: string; readonly partitions: readonly number[] }[]
}

export interface OpenSession {
  readonly id: number
  readonly partitions: FetchSession
}

interface CachedSession extends OpenSession {
  readonly hasTopicIds: boolean
  readonly onDisconnect: () => void
  nextEpoch: number
}

export class FetchSessions {
  readonly #broker: SessionDeps
  readonly #sessions = new Map<RequestContext, CachedSession>()
  #partitionCount = 0
  #lastId = 0

  constructor(broker: SessionDeps) {
    this.#broker = broker
  }

  /**
   * Applies a request to the session of its connection. Returns the session, undefined if the request is served without one, or the Kafka
   * error code for the response.
   */
  accept(connection: RequestContext, request: SessionRequest): OpenSession | number | undefined {
    const { sessionId, sessionEpoch, hasTopicIds } = request
    const known = this.#sessions.get(connection)
    if (sessionEpoch <= 0) {
      if (sessionEpoch === 0 || sessionId === known?.id) this.#close(connection)
      const isCached = sessionEpoch === 0 && request.partitions.length > 0 && this.#fits(request.partitions)
      return isCached ? this.#update(connection, this.#open(connection, hasTopicIds), request) : undefined
    }
    if (known?.id !== sessionId || known.hasTopicIds !== hasTopicIds) return KAFKA_CODE.fetchSessionIdNotFound
    if (sessionEpoch !== known.nextEpoch) return KAFKA_CODE.invalidFetchSessionEpoch
    return this.#update(connection, known, request)
  }

  #open(connection: RequestContext, hasTopicIds: boolean): CachedSession {
    this.#lastId = following(this.#lastId)
    const onDisconnect = (): void => this.#close(connection)
    const session = { id: this.#lastId, partitions: new FetchSession(this.#broker), hasTopicIds, onDisconnect, nextEpoch: 0 }
    this.#sessions.set(connection, session)
    connection.signal.addEventListener('abort', onDisconnect)
    return session
  }

  #update(connection: RequestContext, session: CachedSession, request: SessionRequest): OpenSession | number {
    const { partitions, hasTopicIds } = session
    const sizeBefore = partitions.size
    const isAcceptable = request.partitions.length <= FETCH_PARTITIONS_MAX && request.partitions.every(hasValidName)
    if (isAcceptable) for (const position of request.partitions) partitions.set(position)
    if (request.sessionEpoch > 0)
      for (const { topic, topicId, partitions: numbers } of request.forgotten)
        for (const number of numbers) partitions.delete(hasTopicIds ? topicId : topic, number)
    this.#partitionCount += partitions.size - sizeBefore
    session.nextEpoch = following(session.nextEpoch)
    const isWithinLimits = isAcceptable && partitions.size <= FETCH_PARTITIONS_MAX && this.#partitionCount <= CACHED_PARTITIONS_MAX
    if (isWithinLimits && partitions.size > 0) return session
    this.#close(connection)
    // A session that has become empty ends without an error. The consumer recognizes that by the session id 0 in the response.
    return isWithinLimits ? KAFKA_CODE.none : KAFKA_CODE.fetchSessionIdNotFound
  }

  #fits(partitions: readonly FetchPartition[]): boolean {
    return (
      partitions.length <= Math.min(FETCH_PARTITIONS_MAX, CACHED_PARTITIONS_MAX - this.#partitionCount) && partitions.every(hasValidName)
    )
  }

  #close(connection: RequestContext): void {
    const session = this.#sessions.get(connection)
    if (session === undefined) return
    this.#sessions.delete(connection)
    connection.signal.removeEventListener('abort', session.onDisconnect)
    this.#partitionCount -= session.partitions.size
    session.partitions.clear()
  }
}

/** A longer name belongs to no topic. It is not cached, so that the size of an entry is bounded. */
function hasValidName({ topic }: FetchPartition): boolean {
  return topic.length <= TOPIC_NAME_MAX_LENGTH
}

/** The next session id or epoch. Both are positive and wrap around. */
function following(value: number): number {
  return value === INT32_MAX ? 1 : value + 1
}
