/** Registers all gRPC services of a node. This module is loaded lazily, for the first gRPC connection. */
import type * as grpc from '@grpc/grpc-js'
import { HealthService } from '../../../protocol/gen/grpc/health/v1/health.ts'
import { ClusterService } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { QuorumService } from '../../../protocol/gen/tidemark/v1/quorum.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import { replicaService } from '../../../protocol/grpc/replica-codec.ts'
import { invariant } from '../../../runtime/invariant.ts'
import type { Guard } from '../../access/guard.ts'
import type { Broker } from '../../broker.ts'
import type { Limits } from '../../config/node-config.ts'
import type { ClusterMember } from '../../membership/controller-node.ts'
import type { BudgetRuntime } from '../receive-budget.ts'
import { createClusterService } from './services/cluster-service.ts'
import { CONTROLLER_SERVICE, createControllerService } from './services/controller-service.ts'
import { checkClusterId } from './check-cluster-id.ts'
import { createGrpcServer, type GrpcServer } from './grpc-server.ts'
import { createHealthService } from './services/health-service.ts'
import { identifyCallers } from './identify-callers.ts'
import { LAZY_SERVICES, type LoadedService, loadLazyService } from './lazy-handlers.ts'
import { addLazyService } from './lazy-service.ts'
import { createLogService } from './services/log-service.ts'
import { createQuorumService } from './services/quorum-service.ts'
import { addReflection } from './services/reflection-service.ts'
import { createReplicaService } from './services/replica-service.ts'
import { decodable } from './requests.ts'
import { PACKAGE } from './service-table.ts'
import { statusOf, stillStarting } from './status.ts'

/** A grpc-js server, or any other object that services can be added to. */
export type ServiceHost = Pick<grpc.Server, 'addService'>

/** Creates the service with the given full name, such as `tidemark.v1.Cluster`, without a gRPC server. */
export async function loadService(broker: Broker, name: string): Promise<LoadedService> {
  if (name === 'tidemark.v1.Log') return { definition: logService, implementation: createLogService(broker) }
  if (name === 'tidemark.v1.Cluster') return { definition: ClusterService, implementation: createClusterService(broker) }
  const service = LAZY_SERVICES.find((lazy) => `${PACKAGE}.${lazy}` === name)
  invariant(service !== undefined, `${name} is a service of the broker`)
  return loadLazyService(broker, service)
}

export function openGrpcServer(
  limits: Limits,
  runtime: BudgetRuntime,
  portCount: number,
  guard: Guard | undefined,
  broker: () => Broker | undefined,
): GrpcServer {
  const identify = guard === undefined ? [] : [identifyCallers(guard, () => broker() === undefined)]
  return createGrpcServer(limits, runtime, portCount, [checkClusterId(() => broker()?.view.image.clusterId), ...identify])
}

/**
 * Adds the inter-node services of the controller. They are available before the broker has started, because the broker cannot start without
 * a controller quorum.
 */
export function addNodeServices(server: ServiceHost, node: ClusterMember): void {
  server.addService(
    decodable(QuorumService),
    createQuorumService(() => node.controllerNode()?.log.receiver),
  )
  server.addService(decodable(CONTROLLER_SERVICE), createControllerService(node))
}

/** Adds the broker's services. Until the broker has started, calls fail with a retriable `UNAVAILABLE`. */
export function addServices(server: ServiceHost, broker: () => Broker | undefined): void {
  const add = (definition: grpc.ServiceDefinition, create: (broker: Broker) => grpc.UntypedServiceImplementation): void => {
    let service: grpc.UntypedServiceImplementation | undefined
    server.addService(
      decodable(definition),
      whenPresent(definition, () => {
        const present = broker()
        if (service === undefined && present !== undefined) service = create(present)
        return service
      }),
    )
  }
  add(logService, createLogService)
  add(ClusterService, createClusterService)
  add(replicaService, createReplicaService)
  add(HealthService, createHealthService)
  for (const service of LAZY_SERVICES) addLazyService(server, broker, service)
  addReflection(server)
}

type Handler = (call: grpc.ServerDuplexStream<unknown, unknown>, callback?: grpc.sendUnaryData<unknown>) => void

/**
 * Creates handlers for `definition` that look up their implementation on each call. While there is no implementation, calls fail with
 * `UNAVAILABLE`.
 */
function whenPresent(
  definition: grpc.ServiceDefinition,
  implementation: () => grpc.UntypedServiceImplementation | undefined,
): grpc.UntypedServiceImplementation {
  const handlers = Object.entries(definition).map(([name, { requestStream, responseStream }]) => {
    const handler: Handler = (call, callback) => {
      const found = implementation()?.[name] as Handler | undefined
      if (found !== undefined) found(call, callback)
      else if (requestStream || responseStream) call.emit('error', statusOf(stillStarting()))
      else callback?.(statusOf(stillStarting()))
    }
    return [name, handler] as const
  })
  return Object.fromEntries(handlers) as unknown as grpc.UntypedServiceImplementation
}
