/**
 * Registers a gRPC service whose code is loaded on its first call, which keeps startup fast. The service is registered with raw bytes as
 * its message type, and messages are decoded once the code has loaded.
 */
import type * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ServiceEntry } from '../../../protocol/grpc/service-table.ts'
import { Lazy } from '../../../runtime/lazy.ts'
import type { Broker } from '../../broker.ts'
import type { StreamCall } from '../stream-call.ts'
import { type LazyServiceName, type LoadedService, loadLazyService } from './lazy-handlers.ts'
import { decodeRequest } from './requests.ts'
import { PACKAGE, SERVICES } from './service-table.ts'
import { statusOf, stillStarting } from './status.ts'
import { streamCallOf } from './stream-call.ts'

type Definition = grpc.MethodDefinition<unknown, unknown>
type UnaryHandler = grpc.handleUnaryCall<unknown, unknown>
type StreamHandler = (call: StreamCall<unknown, unknown>) => void

export function addLazyService(server: Pick<grpc.Server, 'addService'>, broker: () => Broker | undefined, service: LazyServiceName): void {
  const { calls, streams }: ServiceEntry = SERVICES[service]
  const bytes = (value: Buffer): Buffer => value
  const codec = { requestSerialize: bytes, requestDeserialize: bytes, responseSerialize: bytes, responseDeserialize: bytes }
  const lazy = new Lazy(async () => {
    const present = broker()
    if (present === undefined) throw stillStarting()
    return { broker: present, ...(await loadLazyService(present, service)) }
  })
  const definitionOf = (name: string, isStream: boolean): grpc.MethodDefinition<Buffer, Buffer> => ({
    path: `/${PACKAGE}.${service}/${name.charAt(0).toUpperCase()}${name.slice(1)}`,
    requestStream: isStream,
    responseStream: isStream,
    ...codec,
  })
  const unary = calls.map((name) => {
    const handler: grpc.handleUnaryCall<Buffer, Buffer> = (call, callback) => {
      lazy
        .load()
        .then((loaded) => serve(loaded, name, call, callback))
        .catch((error: unknown) => callback(statusOf(error)))
    }
    return { name, definition: definitionOf(name, false), handler }
  })
  const streaming = streams.map((name) => {
    const handler: grpc.handleBidiStreamingCall<Buffer, Buffer> = (call) => {
      lazy
        .load()
        .then((loaded) => open(loaded, name, streamCallOf(call, loaded.broker)))
        .catch((error: unknown) => call.emit('error', statusOf(error)))
    }
    return { name, definition: definitionOf(name, true), handler }
  })
  server.addService(
    Object.fromEntries([...unary, ...streaming].map(({ name, definition }) => [name, definition])),
    Object.fromEntries([...unary, ...streaming].map(({ name, handler }) => [name, handler])),
  )
}

/** Converts a method name in a `.proto` file to its key in the generated service. */
export function methodOf(name: string): string {
  return `${name.charAt(0).toLowerCase()}${name.slice(1)}`
}

function serve(
  { definition, implementation }: LoadedService,
  method: string,
  call: grpc.ServerUnaryCall<Buffer, Buffer>,
  callback: grpc.sendUnaryData<Buffer>,
): void {
  const { responseSerialize, ...decoder } = definition[method] as Definition
  const decoded = Object.assign(call, { request: decodeRequest(decoder, call.request) }) as unknown as grpc.ServerUnaryCall<
    unknown,
    unknown
  >
  const handler = implementation[method] as UnaryHandler
  handler(decoded, (error, response, ...rest) =>
    callback(error, response === null || response === undefined ? null : responseSerialize(response), ...rest),
  )
}

function open({ definition, streams = {} }: LoadedService, method: string, call: StreamCall<Buffer, Buffer>): void {
  const { responseSerialize, ...decoder } = definition[method] as Definition
  const handler = streams[method] as StreamHandler
  handler({
    context: call.context,
    listen: ({ request, ...events }) =>
      call.listen({
        ...events,
        request: (bytes) => {
          try {
            request(decodeRequest(decoder, bytes))
          } catch (error) {
            call.fail(TidemarkError.from(error))
          }
        },
      }),
    pause: () => call.pause(),
    resume: () => call.resume(),
    send: (response, sent) => call.send(responseSerialize(response), sent),
    end: () => call.end(),
    fail: (error) => call.fail(error),
    abort: () => call.abort(),
  })
}
