/** The interface between a Kafka connection and the API handlers. */
import type { Log } from '../../../runtime/runtime.ts'
import type { QuotaKey } from '../../access/quotas.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import type { ConnectionLogin } from './connection-login.ts'
import type { FetchSessions } from './fetch-sessions.ts'

/** What the node knows about the client of a connection. */
export interface KafkaPeer {
  /** Empty until the client has sent it in ApiVersions. */
  softwareName: string
  /** The API of the request that has been received but cannot start yet, if there is one. */
  waitingApi(): string | undefined
}

/** Everything that a handler receives besides the request message. */
export interface KafkaCall {
  readonly broker: Broker
  readonly context: RequestContext
  readonly version: number
  readonly client: KafkaPeer
  readonly login: ConnectionLogin
  /** The number of the connection, which is higher for a connection that was accepted later. */
  readonly connection: number
  /** The rate-limited log for events that clients cause. */
  readonly log: Log
  /** The connection's memory budget for responses that carry records. */
  readonly memory: ResponseShare
  readonly fetchSessions: FetchSessions
  /** Applies a quota. Returns the throttle time for the response in milliseconds, and stops reading the connection for that long. */
  readonly throttle: (key: QuotaKey) => number
}

/** A request in flight, as returned by its handler. */
export interface PendingResponse<Response> {
  /** Resolves with undefined if the request has no response (acks=0). A rejection closes the connection. */
  readonly response: Promise<Response | undefined>
  /** Resolves when the next pipelined request may start. By default, that is when the response is ready. */
  readonly started?: Promise<void>
  /** Ends a long poll early, because another request is waiting behind it. */
  completeNow?(): void
  /** Called if the connection closes before the response is ready. */
  cancel?(): void
  /** Called once the response has been written to the socket, or with false if it never will be. */
  sent?(wasWritten: boolean): void
}
