/**
 * Loaded into every process of a run before its own code (`node --import`): connections to this machine go through the process's gate of `proxy-network.ts`. They
 * begin with the port that was meant. The program itself knows nothing of it, and dials the addresses that nodes really have.
 */
import net from 'node:net'

/** The variable with the port of the gate. */
export const GATE = 'CHAOS_GATE'

const gate = Number(process.env[GATE])
if (gate > 0) {
  const connect = net.Socket.prototype.connect
  net.Socket.prototype.connect = function (this: net.Socket, ...about: unknown[]) {
    // `net.connect` hands on its arguments as one list, sorted out already.
    const list = (Array.isArray(about[0]) ? about[0] : about) as [{ port?: number | string; host?: string }]
    const { port, host = '127.0.0.1' } = list[0]
    const isOurs = port !== undefined && host === '127.0.0.1'
    // Not written into the caller's own object, with which it may dial again.
    if (isOurs) list[0] = { ...list[0], port: gate }
    const socket = Reflect.apply(connect, this, about) as net.Socket
    if (isOurs) socket.write(`${port}\n`)
    return socket
  } as typeof connect
}
