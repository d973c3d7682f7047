/** All gRPC services of tidemark, by their name without the package, such as `Cluster`. */
import { CLIENT_SERVICES } from '../../../protocol/gen/client-services.ts'
import { NODE_SERVICES } from '../../../protocol/gen/node-services.ts'
import type { DefinitionOf, RequestOf, ResponseOf } from '../../../protocol/grpc/service-table.ts'

export const SERVICES: typeof CLIENT_SERVICES & typeof NODE_SERVICES = { ...CLIENT_SERVICES, ...NODE_SERVICES }

export type ServiceName = keyof typeof SERVICES

export const PACKAGE = 'tidemark.v1'

type Services = typeof SERVICES

/** Calls a unary method on another node, and loads its service first if necessary. */
export type NodeCall = <Service extends ServiceName, Name extends Services[Service]['calls'][number]>(
  service: Service,
  name: Name,
  request: RequestOf<DefinitionOf<Services[Service]>, Name>,
) => Promise<ResponseOf<DefinitionOf<Services[Service]>, Name>>
