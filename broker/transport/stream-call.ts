/** A bidirectional stream of requests and responses, independent of its transport: gRPC over HTTP/2, or a direct connection. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { RequestContext } from '../access/request-context.ts'

export interface StreamCallEvents<Request> {
  request(request: Request): void
  /** The client has half-closed the stream. It sends no more requests, but still expects responses. */
  ended(): void
  /** The stream is closed. Responses can no longer be delivered. */
  closed(): void
}

export interface StreamCall<Request, Response> {
  readonly context: RequestContext
  /** Starts reading requests. */
  listen(events: StreamCallEvents<Request>): void
  /** Stops reading until `resume`. Requests that were already read may still be delivered. */
  pause(): void
  resume(): void
  /** Sends a response. `sent` is called once the response has been written, and not at all if the connection is lost before that. */
  send(response: Response, sent?: () => void): void
  /** Ends the stream once everything is sent. */
  end(): void
  fail(error: TidemarkError): void
  /** Ends the stream immediately, and drops unsent responses. */
  abort(): void
}
