/** The table of methods, and what the node derives from it. */
import type * as grpc from '@grpc/grpc-js'
import { expect, it } from 'vitest'
import { isForNodes } from '../../../broker/transport/grpc/requests.ts'
import { addServices } from '../../../broker/transport/grpc/services.ts'
import { isForClients } from '../../../broker/transport/http/connect-calls.ts'
import { DEFINITIONS } from '../../../protocol/gen/definitions.ts'

type Method = Pick<grpc.MethodDefinition<unknown, unknown>, 'path' | 'requestStream' | 'responseStream'>

function signatures(list: readonly Method[]): string[] {
  return list.map(({ path, requestStream, responseStream }) => `${path} ${requestStream} ${responseStream}`).sort()
}

it('a node registers every method of the gRPC API before its broker has started', () => {
  const registered: Method[] = []
  const host = { addService: (definition: grpc.ServiceDefinition): void => void registered.push(...Object.values(definition)) }
  addServices(host, { broker: () => undefined } as never)
  expect(signatures(registered.filter(({ path }) => path.startsWith('/tidemark.')))).toEqual(signatures(Object.values(DEFINITIONS)))
})

it('a method is restricted to nodes unless it has permissions', () => {
  for (const [name, { path }] of Object.entries(DEFINITIONS)) expect(isForNodes(path), path).toBe(!isForClients(name))
})
