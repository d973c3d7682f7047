/** All gRPC services of tidemark, by their name without the package, such as `Cluster`. */
import { CLIENT_SERVICES } from '../../../protocol/gen/client-services.ts'
import { NODE_SERVICES } from '../../../protocol/gen/node-services.ts'

export const SERVICES: typeof CLIENT_SERVICES & typeof NODE_SERVICES = { ...CLIENT_SERVICES, ...NODE_SERVICES }

export type ServiceName = keyof typeof SERVICES

export const PACKAGE = 'tidemark.v1'
