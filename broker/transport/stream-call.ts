/** A stream of requests and their answers, whatever carries it: HTTP/2 under gRPC, or a connection of its own. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { RequestContext } from '../access/request-context.ts'

export interface StreamCallEvents<Request> {
  request(request: Request): void
  /** No more requests will come. Who sent them still waits for answers. */
  ended(): void
  /** Nobody waits for answers any more. */
  closed(): void
}

export interface StreamCall<Request, Response> {
  readonly context: RequestContext
  /** Begins to read. */
  listen(events: StreamCallEvents<Request>): void
  /** Reads no more requests until `resume`; some that have been read may still come. */
  pause(): void
  resume(): void
  /** `sent` is called when the connection has taken the response, and not if it is lost before. */
  send(response: Response, sent?: () => void): void
  /** Ends the stream once everything is sent. */
  end(): void
  fail(error: TidemarkError): void
  /** Ends the stream at once, and drops what is not sent yet. */
  abort(): void
}
