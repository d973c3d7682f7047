/**
 * Preloaded into every process of a run (`node --import`). Redirects loopback connections to the process's own proxy port (its "gate") in
 * `proxy-network.ts`, and sends the intended port as the first line. The program is unaware of this and uses the nodes' real addresses.
 */
import net from 'node:net'

/** The environment variable that holds the gate's port. */
export const GATE = 'CHAOS_GATE'

const gate = Number(process.env[GATE])
if (gate > 0) {
  const connect = net.Socket.prototype.connect
  net.Socket.prototype.connect = function (this: net.Socket, ...about: unknown[]) {
    // `net.connect` passes its normalized arguments as one array.
    const list = (Array.isArray(about[0]) ? about[0] : about) as [{ port?: number | string; host?: string }]
    const { port, host = '127.0.0.1' } = list[0]
    const isOurs = port !== undefined && host === '127.0.0.1'
    // Copy the options, because the caller may reuse them for another connection.
    if (isOurs) list[0] = { ...list[0], port: gate }
    const socket = Reflect.apply(connect, this, about) as net.Socket
    if (isOurs) socket.write(`${port}\n`)
    return socket
  } as typeof connect
}
