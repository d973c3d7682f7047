/** Registers all gRPC services of a node. */
import type * as grpc from '@grpc/grpc-js'
import { QuorumService } from '../../../protocol/gen/tidemark/v1/quorum.ts'
import { METHODS } from '../../api/methods.ts'
import type { Broker } from '../../broker.ts'
import type { NodeConfig } from '../../config/node-config.ts'
import { type MethodName, runMethod } from '../../records/method.ts'
import type { ServedNode } from '../node-network.ts'
import { GrpcContext, unary } from './calls.ts'
import { CODECS } from './codecs.ts'
import { FetchStream, handleUnaryFetch } from './services/fetch-calls.ts'
import { handleProduce, ProduceStream } from './services/produce-calls.ts'
import { serveFollower } from './services/replica-calls.ts'
import { peek, serveWork, workOnce } from './services/work-calls.ts'
import { streamCallOf } from './stream-call.ts'
import { HealthService } from '../../../protocol/gen/grpc/health/v1/health.ts'
import type { BudgetRuntime } from '../receive-budget.ts'
import { CONTROLLER_SERVICE, createControllerService } from './services/controller-service.ts'
import { checkClusterId } from './check-cluster-id.ts'
import { createGrpcServer, type GrpcServer } from './grpc-server.ts'
import { checkHealth, watchHealth } from './services/health-service.ts'
import { identifyCallers } from './identify-callers.ts'
import { createQuorumService } from './services/quorum-service.ts'
import { addReflection } from './services/reflection-service.ts'
import { decodable } from './requests.ts'
import { statusOf, stillStarting } from './status.ts'

/** A grpc-js server, or any other object that services can be added to. */
export type ServiceHost = Pick<grpc.Server, 'addService'>

type Call = grpc.ServerUnaryCall<never, unknown> & grpc.ServerDuplexStream<never, unknown>
type Handler = (broker: Broker, call: Call, callback: grpc.sendUnaryData<unknown>) => void

/** The handlers of the methods whose rows have no operation. */
const HANDLERS: Readonly<Partial<Record<MethodName | 'Replica/Fetch', Handler>>> = {
  'Log/Produce': (broker, call, callback) => {
    const respond = (response: unknown): void => callback(null, response)
    handleProduce(new GrpcContext(call, broker), broker, call.request, respond, (error) => callback(statusOf(error)))
  },
  'Log/Fetch': (broker, call, callback) => {
    const respond = (response: unknown): void => callback(null, response)
    const pending = handleUnaryFetch(new GrpcContext(call, broker), broker, call.request, respond, (error) => callback(statusOf(error)))
    call.on('cancelled', () => pending?.cancel())
  },
  'Log/ProduceStream': (broker, call) => new ProduceStream(broker, streamCallOf(call, broker)).start(),
  'Log/FetchStream': (broker, call) => new FetchStream(broker, streamCallOf(call, broker)).start(),
  'Queues/Work': workOnce,
  'Queues/WorkStream': (broker, call) => serveWork(broker, streamCallOf(call, broker)),
  'Queues/PeekJobs': (broker, call, callback) => unary(() => peek(broker, call))(call, callback),
  'Replica/Fetch': (broker, call) => serveFollower(broker, streamCallOf(call, broker)),
}

export function openGrpcServer(node: ServedNode, config: NodeConfig, runtime: BudgetRuntime): GrpcServer {
  const { broker, guard } = node
  const identify = guard === undefined ? [] : [identifyCallers(guard, () => broker() === undefined)]
  const admission = [checkClusterId(() => broker()?.view.image.clusterId), ...identify]
  const opened = createGrpcServer(config.limits, runtime, config.listen.length, admission)
  addServices(opened.server, node)
  return opened
}

/** The controller's services are available before the broker has started, because the broker cannot start without a quorum. */
export function addServices(server: ServiceHost, node: ServedNode): void {
  server.addService(
    decodable(QuorumService),
    createQuorumService(() => node.controllerNode()?.log.receiver),
  )
  server.addService(decodable(CONTROLLER_SERVICE), createControllerService(node))
  const add = (definition: grpc.ServiceDefinition[string], handler: Handler): void => {
    // Until the broker has started, its calls fail with a retriable `UNAVAILABLE`.
    const handle = (call: Call, callback: grpc.sendUnaryData<unknown>): void => {
      const broker = node.broker()
      if (broker !== undefined) handler(broker, call, callback)
      else if (definition.responseStream) call.emit('error', statusOf(stillStarting()))
      else callback(statusOf(stillStarting()))
    }
    server.addService(decodable({ definition }), { definition: handle as grpc.UntypedHandleCall })
  }
  for (const name of [...(Object.keys(METHODS) as MethodName[]), 'Replica/Fetch' as const])
    add(CODECS[name], HANDLERS[name] ?? handlerOf(name as MethodName))
  add(HealthService.check, checkHealth)
  add(HealthService.watch, watchHealth)
  addReflection(server)
}

function handlerOf(name: MethodName): Handler {
  const method = METHODS[name]
  return (broker, call, callback) => {
    const version = method.reportsVersion ? () => broker.view.image.version : undefined
    unary(async (request) => runMethod(method, new GrpcContext(call, broker), broker, request), version)(call, callback)
  }
}
