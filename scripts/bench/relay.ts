/**
 * A TCP relay in front of a port on 127.0.0.1, which can delay or drop the traffic. It runs in a worker thread, so that a busy benchmark
 * client adds no delay.
 */
import { once } from 'node:events'
import net from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'
import { freePort } from '../../test/support/node-process.ts'

/** Each delay deviates from the mean by up to this share of it. */
export const JITTER = 0.5

/** The bytes that may be in transit in one direction of a connection, like a TCP window. */
const WINDOW_BYTES = 4 * 1024 * 1024

export interface Relay {
  readonly port: number
  /** From now on, discards all data. Connections stay open, and new ones are accepted but get no response. */
  drop(): void
  close(): Promise<unknown>
}

interface Settings {
  readonly port: number
  readonly targetPort: number
  readonly latencyMs: number
  /** One shared element, which is 1 while the traffic is dropped. */
  readonly dropping: Int32Array
}

/** Starts a relay to `targetPort`. `latencyMs` is the mean delay in each direction. */
export async function startRelay(targetPort: number, latencyMs = 0): Promise<Relay> {
  const settings: Settings = { port: await freePort(), targetPort, latencyMs, dropping: new Int32Array(new SharedArrayBuffer(4)) }
  const worker = new Worker(new URL(import.meta.url), { workerData: settings })
  await once(worker, 'message')
  return { port: settings.port, drop: () => void Atomics.store(settings.dropping, 0, 1), close: () => worker.terminate() }
}

/** Forwards the data and the end of one direction of a connection, in order. */
function forward(from: net.Socket, to: net.Socket, { latencyMs, dropping }: Settings): void {
  let previous = Promise.resolve()
  let bytesInTransit = 0
  const deliver = (action: () => void): void => {
    if (Atomics.load(dropping, 0) === 1) return
    const dueMs = performance.now() + latencyMs * (1 + JITTER * (2 * Math.random() - 1))
    previous = previous.then(async () => {
      const waitMs = dueMs - performance.now()
      if (waitMs > 0) await sleep(waitMs)
      action()
    })
  }
  from.on('data', (chunk: Buffer) => {
    bytesInTransit += chunk.length
    if (bytesInTransit > WINDOW_BYTES) from.pause()
    deliver(() =>
      to.write(chunk, () => {
        bytesInTransit -= chunk.length
        if (bytesInTransit <= WINDOW_BYTES) from.resume()
      }),
    )
  })
  // An error is followed by `close`.
  from.on('error', () => {})
  from.on('close', () => deliver(() => to.destroySoon()))
}

if (!isMainThread) {
  const settings = workerData as Settings
  const server = net.createServer({ noDelay: true }, (client) => {
    const target = net.connect({ host: '127.0.0.1', port: settings.targetPort, noDelay: true })
    forward(client, target, settings)
    forward(target, client, settings)
  })
  server.listen(settings.port, '127.0.0.1', () => parentPort?.postMessage('listening'))
}
