/** The real network of a node: TCP listeners that each serve gRPC, HTTP, AMQP, STOMP and the Kafka protocol. */
import type net from 'node:net'
import { TidemarkError } from '../../protocol/errors.ts'
import { Lazy } from '../../runtime/lazy.ts'
import type { Log, Runtime } from '../../runtime/runtime.ts'
import type { Broker } from '../broker.ts'
import type { Limits, NodeConfig } from '../config/node-config.ts'
import { AddressLimits, type AddressLimitsOptions } from '../limits/address-limits.ts'
import { quietLog } from '../limits/quiet-log.ts'
import { DirectServer } from './direct/direct-server.ts'
import type { HttpNode } from './http/http-node.ts'
import type { NodeNetwork, ServedNode } from './node-network.ts'
import { Ports, peerOf } from './port.ts'
import type { BudgetRuntime } from './receive-budget.ts'
import type { Wire } from './wire.ts'

/**
 * The delay after startup at which the gRPC code is loaded, even if no client has used it. Waiting for the first gRPC client is unsafe,
 * because an upgrade may have replaced the program's files by then.
 */
const GRPC_AFTER_MS = 1000

/** Serves the connections of one protocol. */
interface ProtocolServer<Detail = number> {
  /** Serves a new connection. `listenerIndex` identifies the listener that accepted the socket. `detail` depends on the protocol. */
  inject(socket: net.Socket, listenerIndex: number, detail?: Detail): void
  /** Gives requests in flight `graceMs` to finish. */
  drain(graceMs: number): Promise<void>
}

/** Loads a protocol's server on its first connection, so that startup does not wait for it and an unused protocol costs nothing. */
class LazyServer<Detail> {
  readonly #server: Lazy<ProtocolServer<Detail>>
  readonly #protocol: string
  readonly #log: Log
  #isDraining = false

  /** `log` is for events that clients cause. */
  constructor(protocol: string, log: Log, open: () => Promise<ProtocolServer<Detail>>) {
    this.#protocol = protocol
    this.#log = log
    this.#server = new Lazy(async () => {
      if (this.#isDraining) throw new TidemarkError('SHUTTING_DOWN')
      return open()
    })
  }

  /**
   * Loads the protocol's server and passes the connection to it. The socket buffers its input meanwhile. If loading fails, for example
   * because the node is still starting, the connection is closed and the client reconnects.
   */
  async inject(socket: net.Socket, listenerIndex: number, detail?: Detail): Promise<void> {
    try {
      const server = await this.#server.load()
      server.inject(socket, listenerIndex, detail)
    } catch (error) {
      this.#log.info('connection.not-served', { protocol: this.#protocol, error })
      socket.destroy()
    }
  }

  load(): void {
    // A failure is ignored here. The next connection retries the load, and logs the error.
    this.#server.load().catch(() => {})
  }

  async drain(graceMs: number): Promise<void> {
    this.#isDraining = true
    const server = await this.#server.loading?.catch(() => undefined)
    await server?.drain(graceMs)
  }
}

/**
 * Returns the connection limits per IP address. By default, one address may use 90% of the node's connections, which leaves some for other
 * addresses.
 */
function perAddress({ connectionsMax, connectionsPerAddressMax, newConnectionsPerAddressMax }: Limits): AddressLimitsOptions {
  return { openMax: connectionsPerAddressMax || Math.ceil(connectionsMax * 0.9), perSecondMax: newConnectionsPerAddressMax }
}

/** The host names at which other nodes connect to this one: its voter address and its registered address. Undefined for a single node. */
function interNodeHosts({ nodeId, voters, join }: NodeConfig, broker: Broker | undefined): string[] | undefined {
  const nodes = [...voters, ...(broker?.view.image.nodes.values() ?? [])]
  if (join.length === 0 && nodes.every((node) => node.nodeId === nodeId)) return undefined
  return nodes.filter((node) => node.nodeId === nodeId).map(({ host }) => host)
}

async function openGrpc(node: ServedNode, { limits, listen }: NodeConfig, runtime: BudgetRuntime): Promise<ProtocolServer> {
  const { addNodeServices, addServices, openGrpcServer } = await import('./grpc/services.ts')
  const { broker, guard } = node
  const grpc = openGrpcServer(limits, runtime, listen.length, guard, broker)
  addNodeServices(grpc.server, node)
  addServices(grpc.server, broker)
  return {
    inject: (socket, listenerIndex) => grpc.inject(socket, listenerIndex, () => broker()?.disconnects?.forgetConnection(peerOf(socket))),
    drain: grpc.shutdown,
  }
}

async function openHttp(node: HttpNode): Promise<ProtocolServer> {
  const { createHttpServer } = await import('./http/http-server.ts')
  const http = createHttpServer(node)
  return { inject: http.inject, drain: async () => http.close() }
}

async function openKafka(broker: () => Broker | undefined, log: Log): Promise<ProtocolServer> {
  const { KafkaServer } = await import('./kafka/kafka-server.ts')
  return new KafkaServer(started(broker), log)
}

async function openAmqp(broker: () => Broker | undefined, log: Log): Promise<ProtocolServer> {
  const [{ SessionServer }, { AmqpConnection }] = await Promise.all([import('./session-server.ts'), import('./amqp/connection.ts')])
  return new SessionServer('AMQP', started(broker), log, (options) => new AmqpConnection(options))
}

async function openStomp(broker: () => Broker | undefined, log: Log): Promise<ProtocolServer<Wire>> {
  const [{ SessionServer }, { StompConnection }] = await Promise.all([import('./session-server.ts'), import('./stomp/connection.ts')])
  return new SessionServer<Wire>('STOMP', started(broker), log, (options, wire) => new StompConnection(options, wire))
}

function started(broker: () => Broker | undefined): Broker {
  const present = broker()
  if (present === undefined) throw new TidemarkError('UNAVAILABLE', 'the node is starting')
  return present
}

export const tcpNetwork: NodeNetwork = {
  async listen(node, config, { clock, timers, log }: Runtime, tls) {
    const { broker, guard } = node
    const { listen, limits } = config
    const quiet = quietLog(log, clock)
    const grpc = new LazyServer('grpc', quiet, () => openGrpc(node, config, { clock, timers, log }))
    const http = new LazyServer('http', quiet, () => openHttp({ broker, console: node.console, tls, timers, serveWebSocket }))
    const kafka = new LazyServer('kafka', quiet, () => openKafka(broker, quiet))
    const amqp = new LazyServer('amqp', quiet, () => openAmqp(broker, quiet))
    const stomp = new LazyServer('stomp', quiet, () => openStomp(broker, quiet))
    const serveWebSocket = (socket: net.Socket, listenerIndex: number, wire: Wire): void => {
      ports.upgraded(socket, 'stomp')
      void stomp.inject(socket, listenerIndex, wire)
    }
    const direct = new DirectServer(broker, timers)
    const ports = new Ports(
      { listen, connectionsMax: limits.connectionsMax, handshakeTimeoutMs: limits.handshakeTimeoutMs },
      {
        http1: (socket, listenerIndex) => void http.inject(socket, listenerIndex),
        http2: (socket, listenerIndex) => void grpc.inject(socket, listenerIndex),
        kafka: (socket, listenerIndex, number) => void kafka.inject(socket, listenerIndex, number),
        amqp: (socket, listenerIndex) => void amqp.inject(socket, listenerIndex),
        stomp: (socket, listenerIndex) => void stomp.inject(socket, listenerIndex),
        direct: (socket, listenerIndex) => direct.inject(socket, listenerIndex),
        refuse: (socket, protocol, error) => {
          import('./refuse.ts')
            .then(({ refuse }) => refuse(socket, protocol, error, timers))
            .catch((failure: unknown) => {
              quiet.info('connection.not-served', { protocol, error: failure })
              socket.destroy()
            })
        },
        secured: (peer, tlsSocket) => {
          guard?.secured(peer)
          if (tlsSocket.authorized) guard?.certified(peer, tlsSocket.getPeerCertificate())
        },
        closed: (peer) => {
          guard?.connectionClosed(peer)
          broker()?.connectionClosed(peer)
        },
      },
      timers,
      quiet,
      new AddressLimits(perAddress(limits), clock),
      tls?.acceptor(limits.handshakeTimeoutMs),
    )
    tls?.checkForCluster(() => interNodeHosts(config, broker()))
    const opened = await ports.listen()
    const loading = timers.after(GRPC_AFTER_MS, () => grpc.load())
    return {
      ports: opened,
      stats: ports,
      stop: () => ports.stopListening(),
      drain: async (graceMs) => {
        loading.cancel()
        await Promise.all([grpc, direct, kafka, amqp, stomp].map((server) => server.drain(graceMs)))
      },
      destroy: () => {
        loading.cancel()
        void http.drain(0)
        ports.destroy()
      },
    }
  },
}
