/** A STOMP client that sends single frames and records those that it receives. */
import { EventEmitter, once } from 'node:events'
import net from 'node:net'
import type { Duplex } from 'node:stream'
import tls from 'node:tls'
import { createWebSocketStream, WebSocket } from 'ws'
import { encodeFrame, FrameDecoder } from '../../broker/transport/stomp/frames.ts'

export type StompHeaders = Readonly<Record<string, string | undefined>>

export interface StompFrame {
  readonly command: string
  readonly headers: StompHeaders
  readonly body: Buffer
}

export class StompClient {
  readonly stream: Duplex
  readonly frames: StompFrame[] = []
  isClosed = false
  readonly #changes = new EventEmitter().setMaxListeners(0)
  #receiptCount = 0

  /** The schemes are `tcp`, `tls`, `ws` and `wss`. */
  constructor(
    url: string,
    options: Pick<WebSocket.ClientOptions, 'headers' | 'origin' | 'cert' | 'key'> &
      Pick<tls.ConnectionOptions, 'servername' | 'rejectUnauthorized'> = {},
  ) {
    const { protocol, hostname, port } = new URL(url)
    const address = { host: hostname, port: Number(port), ...options }
    if (protocol.startsWith('ws')) this.stream = createWebSocketStream(new WebSocket(`${url}/ws`, options))
    else this.stream = (protocol === 'tls:' ? tls.connect(address) : net.connect(address)).setNoDelay()
    const decoder = new FrameDecoder()
    this.stream.on('data', (chunk: Buffer) => {
      decoder.push(chunk)
      for (let frame = decoder.next(); frame; frame = decoder.next())
        this.frames.push({ ...frame, headers: Object.fromEntries(frame.headers) })
      this.#changes.emit('change')
    })
    for (const event of ['end', 'error', 'close'])
      this.stream.on(event, () => {
        this.isClosed = true
        this.#changes.emit('change')
      })
  }

  async connect(headers: StompHeaders = {}): Promise<this> {
    this.send('STOMP', { 'accept-version': '1.2', ...headers })
    await this.until(() => this.all('CONNECTED')[0])
    return this
  }

  send(command: string, headers: StompHeaders, body: string | Buffer = ''): void {
    this.stream.write(encodeFrame(command, Object.entries(headers), Buffer.from(body)))
  }

  /** Waits for the receipt. */
  async call(command: string, headers: StompHeaders = {}, body: string | Buffer = ''): Promise<void> {
    const receipt = String(this.#receiptCount++)
    this.send(command, { ...headers, receipt }, body)
    await this.until(() => this.all('RECEIPT').find((frame) => frame.headers['receipt-id'] === receipt))
  }

  all(command: string): StompFrame[] {
    return this.frames.filter((frame) => frame.command === command)
  }

  message(index: number): Promise<StompFrame> {
    return this.until(() => this.all('MESSAGE')[index])
  }

  /** Waits for the end of the connection, and returns the text of its error. */
  async error(): Promise<string> {
    while (!this.isClosed) await once(this.#changes, 'change')
    return String(this.all('ERROR').at(-1)?.body)
  }

  /** Rejects after an `ERROR` frame or the end of the connection. */
  async until<Value>(find: () => Value | undefined): Promise<Value> {
    for (; ; await once(this.#changes, 'change')) {
      const [value, error] = [find(), this.all('ERROR')[0]]
      if (value !== undefined) return value
      if (error !== undefined || this.isClosed) throw new Error(error?.body.toString() ?? 'the connection has ended')
    }
  }
}
