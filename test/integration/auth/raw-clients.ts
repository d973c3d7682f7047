/** Raw Kafka and gRPC clients for one node of a secured deployment. They are closed after the test. */
import { once } from 'node:events'
import tls from 'node:tls'
import * as grpc from '@grpc/grpc-js'
import { expect, onTestFinished } from 'vitest'
import { ERROR_TRAILER } from '../../../protocol/grpc/error-wire.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import type { TestNode } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import type { User } from '../topologies.ts'
import type { Method } from './auth-support.ts'
import { sayAll } from './kafka-support.ts'

export async function kafkaClient({ port }: TestNode, { token }: User): Promise<RawClient> {
  const socket = tls.connect({ host: '127.0.0.1', port, ca: authority.cert })
  onTestFinished(() => void socket.destroy())
  await once(socket, 'secureConnect')
  const client = new RawClient(socket)
  expect(await sayAll(client, 'PLAIN', `\0token\0${token}`)).toMatchObject({ errorCode: 0 })
  return client
}

/** Makes a gRPC call. Resolves with the undecoded first response, or with the status and the error trailer. */
export type RawCall = (method: Method<object, unknown>, request: object) => Promise<string>

export function grpcClient({ port }: TestNode, { headers }: User): RawCall {
  const client = new grpc.Client(`localhost:${port}`, grpc.credentials.createSsl(Buffer.from(authority.cert)))
  onTestFinished(() => client.close())
  const metadata = new grpc.Metadata()
  metadata.set('authorization', headers.authorization)
  const asText = (bytes: Buffer): string => bytes.toString('latin1')
  return ({ path, requestSerialize, requestStream }, request) =>
    new Promise((resolve) => {
      const stream = client.makeBidiStreamRequest(path, requestSerialize, asText, metadata)
      stream.on('error', (error: grpc.ServiceError) => resolve(`${error.message} ${error.metadata.get(ERROR_TRAILER).join()}`))
      stream.on('data', (response: string) => {
        resolve(response)
        stream.cancel()
      })
      stream.write(request)
      if (!requestStream) stream.end()
    })
}
