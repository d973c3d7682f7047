/** Stores the permissions of each call, keyed by its metadata, which is the only object that an interceptor and a handler share. */
import type * as grpc from '@grpc/grpc-js'
import type { Access } from '../../access/access.ts'

const accessByMetadata = new WeakMap<grpc.Metadata, Access>()

export function setAccessOfCall(metadata: grpc.Metadata, access: Access): void {
  accessByMetadata.set(metadata, access)
}

export function accessOfCall(metadata: grpc.Metadata): Access | undefined {
  return accessByMetadata.get(metadata)
}
