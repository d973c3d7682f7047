/** Reads gRPC-framed messages from a connection and delivers each complete message to a callback. */
import { TidemarkError } from '../errors.ts'
import { FrameReader, type Framing } from './frame-reader.ts'
import { HEADER_BYTES } from './grpc-frame.ts'

export interface MessageReaderOptions extends Pick<Framing, 'allocate'> {
  readonly maxBytes: number
  message(bytes: Buffer, flags: number): void
  /** While this returns true, no messages are delivered. Call `proceed` to resume. */
  isPaused?(): boolean
  /** Tries to reserve memory for a large message. If it returns false, reading stops until `proceed` is called. */
  hasRoom?(bytes: number): boolean
  /** Called if a frame is invalid or `message` throws. */
  failed(error: unknown): void
}

export class MessageReader {
  readonly #options: MessageReaderOptions
  readonly #frames: FrameReader
  /** The flags of the message that is being received. */
  #flags = 0

  constructor(options: MessageReaderOptions) {
    this.#options = options
    this.#frames = new FrameReader({
      headerBytes: HEADER_BYTES,
      lengthIn: (frame) => this.#lengthIn(frame),
      hasRoom: (bytes) => options.hasRoom?.(bytes) !== false,
      allocate: options.allocate,
    })
  }

  /** Whether a message has been partially received. */
  get isWithinMessage(): boolean {
    return this.#frames.isWithinFrame
  }

  /** Processes received bytes. The caller can reuse the buffer afterwards. */
  push(bytes: Buffer): void {
    this.#frames.push(bytes)
    this.proceed()
    this.#frames.keepRest()
  }

  /** Delivers the complete messages that are buffered. */
  proceed(): void {
    try {
      while (this.#options.isPaused?.() !== true) {
        const message = this.#frames.next()
        if (message === undefined) return
        this.#options.message(message, this.#flags)
      }
    } catch (error) {
      this.#options.failed(error)
    }
  }

  #lengthIn(frame: Buffer): number {
    const { maxBytes } = this.#options
    const bytes = frame.readUInt32BE(1)
    if (bytes > maxBytes) throw new TidemarkError('INVALID_REQUEST', `a message claims ${bytes} bytes, at most ${maxBytes} are allowed`)
    this.#flags = frame.readUInt8()
    return bytes
  }
}
