/** The standard gRPC health service, for load balancers and tools. */
import * as grpc from '@grpc/grpc-js'
import type { HealthCheckRequest, HealthCheckResponse } from '../../../../protocol/gen/grpc/health/v1/health.ts'
import { HealthCheckResponse_ServingStatus as ServingStatus } from '../../../../protocol/gen/grpc/health/v1/health.ts'
import type { Broker } from '../../../broker.ts'
import { isNodeReady } from '../../../monitoring/operations/health.ts'

const SERVICES = new Set(['', 'tidemark.v1.Log', 'tidemark.v1.Cluster'])

/** How often a `Watch` call checks whether the serving status has changed. */
const WATCH_EVERY_MS = 1000

export function checkHealth(
  broker: Broker,
  call: { readonly request: HealthCheckRequest },
  callback: grpc.sendUnaryData<HealthCheckResponse>,
): void {
  if (SERVICES.has(call.request.service)) callback(null, { status: statusNow(broker) })
  else callback({ code: grpc.status.NOT_FOUND, details: `no service named ${call.request.service}` })
}

export function watchHealth(broker: Broker, call: grpc.ServerWritableStream<HealthCheckRequest, HealthCheckResponse>): void {
  if (!SERVICES.has(call.request.service)) {
    call.write({ status: ServingStatus.SERVICE_UNKNOWN })
    return
  }
  let last: HealthCheckResponse['status'] | undefined
  const sendIfChanged = (): void => {
    const status = statusNow(broker)
    if (status === last || call.destroyed) return
    last = status
    call.write({ status })
  }
  sendIfChanged()
  const timer = broker.runtime.timers.every(WATCH_EVERY_MS, sendIfChanged)
  const stop = (): void => timer.cancel()
  call.on('cancelled', stop)
  call.on('close', stop)
  call.on('error', stop)
}

function statusNow(broker: Broker): HealthCheckResponse['status'] {
  return isNodeReady(broker) ? ServingStatus.SERVING : ServingStatus.NOT_SERVING
}
