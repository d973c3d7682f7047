/** The real network of a node: TCP listeners that each serve gRPC, HTTP, AMQP, STOMP and the Kafka protocol. */
import type net from 'node:net'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Broker } from '../broker.ts'
import type { Limits, NodeConfig } from '../config/node-config.ts'
import { AddressLimits, type AddressLimitsOptions } from '../limits/address-limits.ts'
import { quietLog } from '../limits/quiet-log.ts'
import { AmqpConnection } from './amqp/connection.ts'
import { DirectConnection } from './direct/direct-connection.ts'
import { openGrpcServer } from './grpc/services.ts'
import { stillStarting } from './grpc/status.ts'
import { createHttpServer } from './http/http-server.ts'
import { KafkaServer } from './kafka/kafka-server.ts'
import type { NodeNetwork } from './node-network.ts'
import { Ports, peerOf } from './port.ts'
import { refuse } from './refuse.ts'
import { type ConnectionOptions, SessionServer } from './session-server.ts'
import { StompConnection } from './stomp/connection.ts'
import type { Wire } from './wire.ts'

/** Serves the connections of one protocol. */
interface ProtocolServer<Detail> {
  /** Serves a new connection. `listenerIndex` identifies the listener that accepted the socket. `detail` depends on the protocol. */
  inject(socket: net.Socket, listenerIndex: number, detail?: Detail): void
  /** Gives requests in flight `graceMs` to finish. */
  drain(graceMs: number): Promise<void>
}

/** Creates a protocol's server for its first connection. While the node is starting or draining, it calls `turnAway` instead. */
function forBroker<Detail>(
  broker: () => Broker | undefined,
  create: (broker: Broker) => ProtocolServer<Detail>,
  turnAway = (socket: net.Socket): void => void socket.destroy(),
): ProtocolServer<Detail> {
  let server: ProtocolServer<Detail> | undefined
  let isDraining = false
  return {
    inject(socket, listenerIndex, detail) {
      const present = broker()
      if (present !== undefined && !isDraining) server ??= create(present)
      if (server === undefined) turnAway(socket)
      else server.inject(socket, listenerIndex, detail)
    },
    async drain(graceMs) {
      isDraining = true
      await server?.drain(graceMs)
    },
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

export const tcpNetwork: NodeNetwork = {
  async listen(node, config, { clock, timers, log }: Runtime, tls) {
    const { broker, guard } = node
    const { limits } = config
    const quiet = quietLog(log, clock)
    const grpc = openGrpcServer(node, config, { clock, timers, log })
    const serveWebSocket = (socket: net.Socket, listenerIndex: number, wire: Wire): void => {
      ports.upgraded(socket, 'stomp')
      stomp.inject(socket, listenerIndex, wire)
    }
    const http = createHttpServer({ broker, console: node.console, tls, clock, timers, serveWebSocket })
    const kafka = forBroker<number>(broker, (started) => new KafkaServer(started, quiet))
    const sessions = (content: string, serve: (options: ConnectionOptions, wire?: Wire) => unknown) => (started: Broker) =>
      new SessionServer(content, started, quiet, serve)
    const amqp = forBroker(
      broker,
      sessions('AMQP messages', (options) => new AmqpConnection(options)),
    )
    const stomp = forBroker(
      broker,
      sessions('STOMP messages', (options, wire) => new StompConnection(options, wire)),
    )
    // A client that gets no error frame would conclude that the node does not support direct streams.
    const direct = forBroker(
      broker,
      sessions('requests', (options) => new DirectConnection(options)),
      (socket) => refuse(socket, 'direct', broker() === undefined ? stillStarting() : new TidemarkError('SHUTTING_DOWN'), timers),
    )
    const ports = new Ports(
      config,
      {
        serve: {
          http: http.inject,
          grpc: (socket, listenerIndex) =>
            grpc.inject(socket, listenerIndex, () => broker()?.disconnects?.forgetConnection(peerOf(socket))),
          kafka: kafka.inject,
          amqp: (socket, listenerIndex) => amqp.inject(socket, listenerIndex),
          stomp: (socket, listenerIndex) => stomp.inject(socket, listenerIndex),
          direct: (socket, listenerIndex) => direct.inject(socket, listenerIndex),
        },
        refuse: (socket, protocol, error) => refuse(socket, protocol, error, timers),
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
    tls?.certificates.checkForCluster(() => interNodeHosts(config, broker()))
    const opened = await ports.listen()
    return {
      ports: opened,
      stats: ports.stats,
      stop: () => ports.stopListening(),
      drain: async (graceMs) => {
        await Promise.all([grpc.shutdown(graceMs), ...[direct, kafka, amqp, stomp].map((server) => server.drain(graceMs))])
      },
      destroy: () => {
        http.close()
        ports.destroy()
      },
    }
  },
}
