/** The requests in flight on one Kafka connection. Responses are written in request order, whatever order they complete in. */
import type net from 'node:net'
import { writeFrame } from '../../../protocol/grpc/grpc-frame.ts'
import type { PendingResponse } from './call.ts'
import { encodeResponse, type KafkaRequest } from './request.ts'

export interface InFlight {
  readonly request: KafkaRequest
  readonly pending: PendingResponse<unknown>
  isComplete: boolean
  /** The encoded response. Undefined until the request is complete, and if it has no response. */
  frame: readonly Buffer[] | undefined
}

export class ResponseQueue {
  readonly #socket: net.Socket
  readonly #entries: InFlight[] = []
  /**
   * The `sent` callbacks of completed requests whose responses are not written yet. Each must be called exactly once, because it releases
   * memory.
   */
  readonly #unsent = new Set<(wasWritten: boolean) => void>()
  #isClosed = false

  constructor(socket: net.Socket) {
    this.#socket = socket
  }

  /** The requests whose responses have not been passed to the socket yet, oldest first. */
  get entries(): readonly InFlight[] {
    return this.#entries
  }

  add(request: KafkaRequest, pending: PendingResponse<unknown>): InFlight {
    const entry: InFlight = { request, pending, isComplete: false, frame: undefined }
    this.#entries.push(entry)
    return entry
  }

  /** Encodes the response, to be written by `flush`. `message` is undefined if the request has no response. */
  complete(entry: InFlight, message: unknown): void {
    entry.isComplete = true
    if (entry.pending.sent !== undefined) this.#unsent.add(entry.pending.sent)
    if (this.#isClosed) this.#dropUnsent()
    else if (message !== undefined) entry.frame = encodeResponse(entry.request, message)
  }

  /** Writes the responses up to the first request that is not complete. */
  flush(): void {
    while (this.#entries[0]?.isComplete === true) {
      const { frame, pending } = this.#entries.shift() as InFlight
      const { sent } = pending
      const done = (wasWritten: boolean): void => {
        if (sent !== undefined && this.#unsent.delete(sent)) sent(wasWritten)
      }
      if (frame === undefined || !this.#socket.writable) done(false)
      else writeFrame(this.#socket, frame, (error) => done(!error))
    }
  }

  /** Cancels the incomplete requests, and reports all unwritten responses as not sent. */
  close(): void {
    this.#isClosed = true
    for (const { pending, isComplete } of this.#entries) if (!isComplete) pending.cancel?.()
    this.#dropUnsent()
  }

  #dropUnsent(): void {
    for (const sent of this.#unsent) sent(false)
    this.#unsent.clear()
  }
}
