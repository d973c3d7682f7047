/** The real network of a node: TCP listeners that each serve gRPC, HTTP, AMQP, STOMP and the Kafka protocol. */
import type net from 'node:net'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Broker } from '../broker.ts'
import type { Limits, NodeConfig } from '../config/node-config.ts'
import { AddressLimits, type AddressLimitsOptions } from '../limits/address-limits.ts'
import { quietLog } from '../limits/quiet-log.ts'
import { AmqpConnection } from './amqp/connection.ts'
import { DirectServer } from './direct/direct-server.ts'
import { openGrpcServer } from './grpc/services.ts'
import { createHttpServer } from './http/http-server.ts'
import { KafkaServer } from './kafka/kafka-server.ts'
import type { NodeNetwork } from './node-network.ts'
import { Ports, peerOf } from './port.ts'
import { refuse } from './refuse.ts'
import { SessionServer } from './session-server.ts'
import { StompConnection } from './stomp/connection.ts'
import type { Wire } from './wire.ts'

/** Serves the connections of one protocol. */
interface ProtocolServer<Detail> {
  /** Serves a new connection. `listenerIndex` identifies the listener that accepted the socket. `detail` depends on the protocol. */
  inject(socket: net.Socket, listenerIndex: number, detail?: Detail): void
  /** Gives requests in flight `graceMs` to finish. */
  drain(graceMs: number): Promise<void>
}

/** Creates a protocol's server for its first connection. While the node is starting or draining, the connection is closed instead. */
function forBroker<Detail>(broker: () => Broker | undefined, create: (broker: Broker) => ProtocolServer<Detail>): ProtocolServer<Detail> {
  let server: ProtocolServer<Detail> | undefined
  let isDraining = false
  return {
    inject(socket, listenerIndex, detail) {
      const present = broker()
      if (present !== undefined && !isDraining) server ??= create(present)
      if (server === undefined) socket.destroy()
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
    const { listen, limits } = config
    const quiet = quietLog(log, clock)
    const grpc = openGrpcServer(node, config, { clock, timers, log })
    const serveWebSocket = (socket: net.Socket, listenerIndex: number, wire: Wire): void => {
      ports.upgraded(socket, 'stomp')
      stomp.inject(socket, listenerIndex, wire)
    }
    const http = createHttpServer({ broker, console: node.console, tls, clock, timers, serveWebSocket })
    const kafka = forBroker<number>(broker, (started) => new KafkaServer(started, quiet))
    const amqp = forBroker(broker, (started) => new SessionServer('AMQP', started, quiet, (options) => new AmqpConnection(options)))
    const stomp = forBroker<Wire>(
      broker,
      (started) => new SessionServer<Wire>('STOMP', started, quiet, (options, wire) => new StompConnection(options, wire)),
    )
    const direct = new DirectServer(broker, timers)
    const ports = new Ports(
      { listen, connectionsMax: limits.connectionsMax, handshakeTimeoutMs: limits.handshakeTimeoutMs },
      {
        http1: http.inject,
        http2: (socket, listenerIndex) => grpc.inject(socket, listenerIndex, () => broker()?.disconnects?.forgetConnection(peerOf(socket))),
        kafka: kafka.inject,
        amqp: amqp.inject,
        stomp: stomp.inject,
        direct: (socket, listenerIndex) => direct.inject(socket, listenerIndex),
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
    tls?.checkForCluster(() => interNodeHosts(config, broker()))
    const opened = await ports.listen()
    return {
      ports: opened,
      stats: ports,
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
