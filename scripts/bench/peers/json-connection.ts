/** A minimal keep-alive HTTP/1.1 client. An SDK would use more CPU time than the servers, and hide the differences between them. */
import net from 'node:net'

/** A connection to 127.0.0.1 that supports one request at a time. Responses must have a Content-Length. */
export class JsonConnection {
  readonly #socket: net.Socket
  readonly #port: number
  #received: Buffer | undefined
  #response: PromiseWithResolvers<string> | undefined

  constructor(port: number) {
    this.#port = port
    this.#socket = net.connect({ host: '127.0.0.1', port, noDelay: true })
    this.#socket.on('data', (chunk: Buffer) => this.#read(chunk))
    this.#socket.on('error', (error) => this.#response?.reject(error))
    this.#socket.on('close', () => this.#response?.reject(new Error(`the connection to port ${port} was closed`)))
  }

  /** Resolves with the parsed response, or rejects if its status is not 2xx. `headers` are lines separated by CRLF. */
  async post<T>(path: string, headers: string, request: object): Promise<T> {
    if (this.#socket.destroyed) throw new Error(`the connection to port ${this.#port} was closed`)
    const body = JSON.stringify(request)
    const head = `POST ${path} HTTP/1.1\r\nhost: 127.0.0.1:${this.#port}\r\n${headers}\r\ncontent-length: ${Buffer.byteLength(body)}`
    this.#response = Promise.withResolvers()
    this.#socket.write(`${head}\r\n\r\n${body}`)
    return JSON.parse((await this.#response.promise) || '{}') as T
  }

  close(): void {
    this.#socket.destroy()
  }

  #read(chunk: Buffer): void {
    const received = this.#received === undefined ? chunk : Buffer.concat([this.#received, chunk])
    this.#received = received
    const headEnd = received.indexOf('\r\n\r\n')
    if (headEnd < 0) return
    const head = received.toString('latin1', 0, headEnd)
    const length = /^content-length: *(\d+)/im.exec(head)?.[1]
    if (length !== undefined && received.length < headEnd + 4 + Number(length)) return
    this.#received = undefined
    const body = received.toString('utf8', headEnd + 4)
    if (length !== undefined && head.startsWith('HTTP/1.1 2')) this.#response?.resolve(body)
    else this.#response?.reject(new Error(`expected status 2xx and a Content-Length from port ${this.#port}, but got:\n${head}\n${body}`))
  }
}
