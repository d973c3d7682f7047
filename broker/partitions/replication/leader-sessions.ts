/** The fetch sessions that a leader holds: at most one for each node of the cluster, owned by the stream that started it. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { type FollowerRequest, LeaderSession, type SessionSource } from './leader-session.ts'

export class LeaderSessions {
  readonly #source: SessionSource
  /** Keyed by the object that identifies the stream. */
  readonly #sessions = new Map<object, LeaderSession>()

  constructor(source: SessionSource) {
    this.#source = source
  }

  /**
   * Applies a request to its session, and returns the session. A request without a session gets a temporary one. Throws if the request does
   * not continue the stream's session or exceeds a limit. The caller must then close the stream's session.
   */
  accept(stream: object, request: FollowerRequest): LeaderSession {
    const session = request.sessionEpoch > 1 ? this.#resume(stream, request) : this.#start(stream, request)
    try {
      session.update(request)
    } catch (error) {
      if (!session.isRetained) session.close(undefined)
      throw error
    }
    return session
  }

  /** Ends the session of a stream, if it has one. A parked fetch fails with `error`, or is cancelled if there is none. */
  close(stream: object, error?: TidemarkError): void {
    const session = this.#sessions.get(stream)
    this.#sessions.delete(stream)
    session?.close(error)
  }

  #start(stream: object, request: FollowerRequest): LeaderSession {
    const { nodeId, sessionEpoch } = request
    if (sessionEpoch === 0) return new LeaderSession(this.#source, request, false)
    this.close(stream)
    for (const [other, session] of this.#sessions)
      if (session.nodeId === nodeId) this.close(other, new TidemarkError('UNAVAILABLE', `node ${nodeId} has started another fetch session`))
    const session = new LeaderSession(this.#source, request, this.#source.view.image.nodes.has(nodeId))
    if (session.isRetained) this.#sessions.set(stream, session)
    return session
  }

  #resume(stream: object, { nodeId, nodeEpoch, sessionEpoch }: FollowerRequest): LeaderSession {
    const session = this.#sessions.get(stream)
    if (session?.nodeId === nodeId && session.nodeEpoch === nodeEpoch && sessionEpoch === session.epoch + 1) return session
    throw new TidemarkError('UNAVAILABLE', `node ${nodeId} has no fetch session that continues at epoch ${sessionEpoch}; send a full fetch`)
  }
}
