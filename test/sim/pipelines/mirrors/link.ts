/** The network between two clusters. The production Kafka client connects to the source's Kafka listeners through a relay host. */
import type { DialSource } from '../../../../broker/transport/kafka/source/connection.ts'
import { between, type Chance, pick } from '../../../support/random.ts'
import type { SimCluster } from '../../cluster.ts'
import { kafkaAddressOf } from '../../node.ts'
import type { SimProcess } from '../../process.ts'
import { dialSocket, type SimSocket } from '../../socket.ts'

export class SimLink {
  readonly #source: SimCluster
  readonly #relay: SimProcess
  /** The host that has opened each connection. */
  readonly #sockets = new Map<SimSocket, string>()
  #isDown: (host: string) => boolean = () => false
  #latencyMs = 0

  constructor(source: SimCluster) {
    this.#source = source
    this.#relay = source.openProcess('link')
  }

  dialFrom(process: SimProcess): DialSource {
    const { network, time } = this.#source
    return ({ host, port }, { received, closed }) => {
      const socket = this.#isDown(process.host) ? undefined : dialSocket(network, this.#relay, kafkaAddressOf(`${host}:${port}`))
      // Each timer delivers the oldest event, so that a change of the latency does not reorder them.
      const events: (() => void)[] = []
      const deliver = (event: () => void): void => {
        events.push(event)
        time.after(this.#latencyMs, () => process.run(() => events.shift()?.()))
      }
      if (socket === undefined) deliver(() => closed('ECONNREFUSED'))
      else this.#sockets.set(socket, process.host)
      socket?.on('data', (chunk: Buffer) => deliver(() => received(chunk)))
      socket?.on('close', () => {
        this.#sockets.delete(socket)
        deliver(() => closed('ECONNRESET'))
      })
      process.onDeath(() => socket?.destroy())
      return { write: (bytes) => socket?.write(bytes), destroy: () => socket?.destroy() }
    }
  }

  /** Injects one fault, or repairs the link. A black hole lasts until the source's network heals. */
  step(chance: Chance): void {
    const fault = pick(chance, ['down', 'reset', 'slow', 'black hole', 'heal', 'heal'] as const)
    this.#source.trace.say('link', fault)
    if (fault === 'down' || fault === 'reset') this.disconnect()
    if (fault === 'heal' || fault === 'reset') this.heal()
    if (fault === 'slow') this.#latencyMs = between(chance, 20, 800)
    if (fault === 'black hole') this.#source.network.drop('link', pick(chance, this.#source.nodes).host)
  }

  /** Disconnects one host of the target, or all of them. */
  disconnect(only?: string): void {
    this.#isDown = (host) => host === (only ?? host)
    for (const [socket, host] of this.#sockets) if (this.#isDown(host)) socket.destroy()
  }

  heal(): void {
    this.#isDown = () => false
    this.#latencyMs = 0
  }
}
