/**
 * Size limits and decoding of gRPC requests. grpc-js fails an undecodable request with a bare INTERNAL, as if the node were at fault. To
 * return a proper error code and detail instead, `decodable` makes a service's decoders return the error instead of throwing it, and
 * `refuseUndecodable` sends that error before any handler runs.
 */
import * as grpc from '@grpc/grpc-js'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CLIENT_SERVICES } from '../../../protocol/gen/client-services.ts'
import { checkRequestBounds, PLAIN_REQUEST_BYTES_MAX, UNAUTHENTICATED_REQUEST_BYTES_MAX } from '../../../protocol/grpc/request-bounds.ts'
import { thrownMessage } from '../../../runtime/identity.ts'
import { PATH_PREFIX } from './codecs.ts'
import { statusOf } from './status.ts'

/**
 * The methods whose requests carry records, messages, Raft log entries or snapshots. Their size is limited only by `limits.request_bytes`; the
 * batch decoder checks its own bounds.
 */
const CARRY_DATA: ReadonlySet<string> = new Set([
  '/tidemark.v1.ExchangeNodes/CallQueueHome',
  '/tidemark.v1.ExchangeNodes/DeliverReplies',
  '/tidemark.v1.Log/Produce',
  '/tidemark.v1.Log/ProduceStream',
  '/tidemark.v1.Quorum/Send',
  '/tidemark.v1.Redrive/AppendRedriven',
  '/tidemark.v1.Schedules/DelayRecords',
  '/tidemark.v1.Schedules/StageDelayedRecords',
])

/** Calls that need no credentials: authentication, health checks and reflection. */
export const UNAUTHENTICATED_CALLS: RegExp = /^\/(?:grpc\.(?:health|reflection)\.|tidemark\.v1\.Access\/Authenticate$)/

/** Whether only other nodes may call the method at `path`. */
export function isForNodes(path: string): boolean {
  return path.startsWith(PATH_PREFIX) && !Object.hasOwn(CLIENT_SERVICES, path.slice(PATH_PREFIX.length, path.lastIndexOf('/')))
}

/** The size limit of a method's requests. Infinity if only `limits.request_bytes` applies. */
export function requestBytesMaxOf(path: string): number {
  if (CARRY_DATA.has(path)) return Number.POSITIVE_INFINITY
  return UNAUTHENTICATED_CALLS.test(path) ? UNAUTHENTICATED_REQUEST_BYTES_MAX : PLAIN_REQUEST_BYTES_MAX
}

/** The result that the decoders of `decodable` return for an invalid request. */
export class Undecodable {
  readonly error: TidemarkError

  constructor(error: TidemarkError) {
    this.error = error
  }
}

export function decodable(definition: grpc.ServiceDefinition): grpc.ServiceDefinition {
  return Object.fromEntries(
    Object.entries(definition).map(([name, method]) => [name, { ...method, requestDeserialize: decoderOf(method) }]),
  )
}

function decoderOf(method: grpc.MethodDefinition<unknown, unknown>): grpc.deserialize<unknown> {
  return (bytes) => {
    try {
      return decodeRequest(method, bytes)
    } catch (error) {
      return new Undecodable(TidemarkError.from(error))
    }
  }
}

/** Checks the size limits of a request and decodes it. Throws a `TidemarkError` if the request exceeds a limit or is malformed. */
export function decodeRequest<Request>(
  { path, requestDeserialize }: Pick<grpc.MethodDefinition<Request, unknown>, 'path' | 'requestDeserialize'>,
  bytes: Buffer,
): Request {
  try {
    checkRequestBounds(bytes, requestBytesMaxOf(path))
    return requestDeserialize(bytes)
  } catch (error) {
    throw refusalOf(error, path)
  }
}

function refusalOf(error: unknown, path: string): TidemarkError {
  if (TidemarkError.is(error)) return error
  const reason = thrownMessage(error)
  return new TidemarkError('INVALID_REQUEST', `a request of ${path} cannot be decoded: ${reason}`, { cause: error })
}

export const refuseUndecodable: grpc.ServerInterceptor = (_method, call) =>
  new grpc.ServerInterceptingCall(call, {
    start: (next) =>
      next({
        onReceiveMessage: (message, pass) => {
          if (message instanceof Undecodable) call.sendStatus(statusOf(message.error))
          else pass(message)
        },
      }),
  })

/** The error for an inter-node call whose caller has not proved that it is a node. */
export function notFromNode(call: string): TidemarkError {
  const message = `${call} may only be called by cluster nodes, which authenticate with the secret in auth.cluster_secret_file`
  return new TidemarkError('CLUSTER_AUTHORIZATION_FAILED', message, { outcome: 'failed' })
}
