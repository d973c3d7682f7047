/** The codec of every gRPC method, by its name. The messages that carry record batches have codecs that do not copy them. */
import type { MethodDefinition } from '@grpc/grpc-js'
import { DEFINITIONS } from '../../../protocol/gen/definitions.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import { replicaService } from '../../../protocol/grpc/replica-codec.ts'

/** The path of a method is this prefix and its name. */
export const PATH_PREFIX = '/tidemark.v1.'

export const CODECS = {
  ...DEFINITIONS,
  'Log/Produce': logService.produce,
  'Log/ProduceStream': logService.produceStream,
  'Log/Fetch': logService.fetch,
  'Log/FetchStream': logService.fetchStream,
  'Replica/Fetch': replicaService.fetch,
} as Readonly<Record<keyof typeof DEFINITIONS, MethodDefinition<unknown, unknown>>>
