/** The client side of a bidirectional stream, independent of its transport. */
import type { TidemarkError } from '../errors.ts'

/** The sending side of a stream. Responses are delivered to `StreamEvents`. */
export interface MessageStream<Out> {
  /** Sends a message. Does nothing once the stream has closed. */
  send(message: Out): void
  /** Closes the stream without calling `StreamEvents.closed`. */
  close(): void
}

export interface StreamEvents<In> {
  message(message: In): void
  /** The node or the network ended the stream. Called once. */
  closed(error: TidemarkError): void
}

/** Whether the request stays pending after this response. Only fetch streams have such responses. */
export function isPushed(response: unknown): boolean {
  return (response as { readonly pushed?: boolean }).pushed === true
}
