/** Sends requests to the HTTP server of a simulated node. They bypass the simulated network, like those of a probe on the same machine. */
import type net from 'node:net'
import { Duplex } from 'node:stream'
import { createHttpServer, type HttpServer } from '../../../broker/transport/http/http-server.ts'
import type { Life, SimNode } from '../node.ts'

export interface HttpResponse {
  readonly status: number
  readonly text: string
}

export class SimHttp {
  readonly #servers = new Map<Life, HttpServer>()
  #connectionCount = 0

  /** Sends a POST request if there is a body, and a GET request otherwise. Never settles if the node is down. */
  request({ life }: SimNode, path: string, body?: object): Promise<HttpResponse> {
    const json = body === undefined ? '' : JSON.stringify(body)
    const head = `${body === undefined ? 'GET' : 'POST'} ${path} HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: ${json.length}`
    return new Promise((resolve) => {
      let response = ''
      const socket = new Duplex({
        read() {},
        write(chunk: Buffer, _encoding, done) {
          response += String(chunk)
          done()
        },
        final(done) {
          resolve({ status: Number(response.split(' ')[1]), text: response.slice(response.indexOf('\r\n\r\n') + 4) })
          done()
          socket.destroy()
        },
      })
      Object.assign(socket, { remoteAddress: '127.0.0.1', remotePort: ++this.#connectionCount })
      life?.process.timers.nextTurn(() => {
        this.#serverOf(life).inject(socket as net.Socket, 0)
        socket.push(`${head}\r\n\r\n${json}`)
      })
    })
  }

  /** Stops the real timers of the servers. */
  close(): void {
    for (const server of this.#servers.values()) server.close()
  }

  #serverOf(life: Life): HttpServer {
    const server =
      this.#servers.get(life) ??
      createHttpServer({
        broker: () => life.inside?.broker(),
        console: undefined,
        tls: undefined,
        clock: life.process.clock,
        timers: life.process.timers,
      })
    this.#servers.set(life, server)
    return server
  }
}
