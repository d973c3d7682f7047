/** A node or a proxy can reset a gRPC call with the HTTP/2 code CANCEL. That is a transient failure, unlike a cancellation by the caller. */
import { once } from 'node:events'
import http2 from 'node:http2'
import type { AddressInfo } from 'node:net'
import * as grpc from '@grpc/grpc-js'
import { expect, it, onTestFinished } from 'vitest'
import { errorOfStatus } from '../../../protocol/grpc/error-wire.ts'

it.each([
  ['peer', { code: 'UNAVAILABLE', retriable: true }],
  ['caller', { code: 'CANCELLED', retriable: false }],
])('a call that the %s cancels fails with %o', async (side, expected) => {
  const server = http2.createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = new grpc.Client(`127.0.0.1:${(server.address() as AddressInfo).port}`, grpc.credentials.createInsecure())
  onTestFinished(() => {
    client.close()
    server.close()
  })
  const failed = Promise.withResolvers<grpc.ServiceError | null>()
  const same = (bytes: Buffer): Buffer => bytes
  const call = client.makeUnaryRequest('/tidemark.v1.Log/Fetch', same, same, Buffer.alloc(0), failed.resolve)
  const [stream] = (await once(server, 'stream')) as [http2.ServerHttp2Stream]
  if (side === 'peer') stream.close(http2.constants.NGHTTP2_CANCEL)
  else call.cancel()
  const { code, details } = (await failed.promise) as grpc.ServiceError
  expect(errorOfStatus(code, details)).toMatchObject(expected)
})
