/**
 * Passes the caller's permissions from the authentication interceptor to the handler of a gRPC call. They are keyed by the call's
 * `Metadata` object, because that is the only object that an interceptor and a handler share.
 */
import type * as grpc from '@grpc/grpc-js'
import type { Access } from '../../access/access.ts'

const accessByMetadata = new WeakMap<grpc.Metadata, Access>()

export function setAccessOfCall(metadata: grpc.Metadata, access: Access): void {
  accessByMetadata.set(metadata, access)
}

export function accessOfCall(metadata: grpc.Metadata): Access | undefined {
  return accessByMetadata.get(metadata)
}
