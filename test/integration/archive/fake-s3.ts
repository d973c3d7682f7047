/** Scripted HTTP servers on loopback, for the responses that a real S3 server does not produce on demand. */
import { once } from 'node:events'
import http, { type IncomingMessage, type ServerResponse } from 'node:http'
import { type AddressInfo, connect, type Server, type Socket } from 'node:net'
import { pipeline } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { onTestFinished } from 'vitest'

export type Handler = (request: IncomingMessage, response: ServerResponse) => void

export interface FakeServer {
  readonly endpoint: string
  readonly requests: readonly IncomingMessage[]
  readonly server: http.Server
}

/** Listens until the test ends, and returns the host and port. */
export async function listen(server: Server): Promise<string> {
  const sockets = new Set<Socket>()
  server.on('connection', (socket) => sockets.add(socket.on('error', () => {})))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Handles each request with the next handler, and repeats the last one. */
export async function startFake(...handlers: readonly Handler[]): Promise<FakeServer> {
  const requests: IncomingMessage[] = []
  const handle: Handler = (request, response) => handlers[Math.min(requests.push(request), handlers.length) - 1]?.(request, response)
  const server = http.createServer(handle)
  return { endpoint: `http://${await listen(server)}`, requests, server }
}

export function respond(status: number, body: string | Buffer = '', headers: Readonly<Record<string, string>> = {}): Handler {
  return (_, response) => response.writeHead(status, { 'content-length': Buffer.byteLength(body), ...headers }).end(body)
}

export function s3Error(status: number, code: string, elements = '', headers: Readonly<Record<string, string>> = {}): Handler {
  return respond(status, `<?xml version="1.0" encoding="UTF-8"?>\n<Error><Code>${code}</Code>${elements}</Error>`, headers)
}

/** Starts a proxy that closes its upstream connection before the last byte of each request body, and returns its endpoint. */
export async function startTruncatingProxy(target: string): Promise<string> {
  const { endpoint } = await startFake((request, response) => {
    void buffer(request).then((body) => {
      const { method, url: path, headers } = request
      const outgoing = http
        .request(target, { method, path, headers, agent: false }, (upstream) =>
          upstream.pipe(response.writeHead(upstream.statusCode ?? 502, upstream.headers)),
        )
        .on('error', () => response.destroy())
      if (body.length === 0) outgoing.end()
      else outgoing.write(body.subarray(0, -1), () => outgoing.socket?.end())
    })
  })
  return endpoint
}

/** Starts a forward proxy that sends all requests and tunnels to the port of `target` on loopback, whatever host they name. */
export async function startProxy(target: string): Promise<FakeServer> {
  const upstream = { host: '127.0.0.1', port: Number(new URL(target).port) }
  const requests: IncomingMessage[] = []
  const server = http.createServer((request, response) => {
    requests.push(request)
    const { method, url = '', headers } = request
    const outgoing = http.request({ ...upstream, method, path: url.replace(/^http:\/\/[^/]+/, ''), headers, agent: false }, (incoming) =>
      incoming.pipe(response.writeHead(incoming.statusCode ?? 502, incoming.headers)),
    )
    request.pipe(outgoing.on('error', () => response.destroy()))
  })
  server.on('connect', (request, socket) => {
    requests.push(request)
    socket.write('HTTP/1.1 200 OK\r\n\r\n')
    pipeline(socket, connect(upstream), socket, () => {})
  })
  return { endpoint: `http://${await listen(server)}`, requests, server }
}
