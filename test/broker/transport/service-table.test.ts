/** The generated tables of gRPC services, and what the node derives from them. */
import type * as grpc from '@grpc/grpc-js'
import { expect, it } from 'vitest'
import { INTER_NODE_CALLS } from '../../../broker/transport/grpc/requests.ts'
import { SERVICES } from '../../../broker/transport/grpc/service-table.ts'
import { addNodeServices, addServices } from '../../../broker/transport/grpc/services.ts'
import { isForClients } from '../../../broker/transport/http/connect-calls.ts'

type Method = grpc.MethodDefinition<unknown, unknown>

const definitions: grpc.ServiceDefinition[] = await Promise.all(Object.values(SERVICES).map(({ load }) => load()))
const methods = definitions.flatMap((definition) => Object.values(definition))

function signatures(list: readonly Method[]): string[] {
  return list.map(({ path, requestStream, responseStream }) => `${path} ${requestStream} ${responseStream}`).sort()
}

it('a node registers every method of the gRPC API before it has loaded the services', () => {
  const registered: Method[] = []
  const host = { addService: (definition: grpc.ServiceDefinition): void => void registered.push(...Object.values(definition)) }
  addServices(host, () => undefined)
  addNodeServices(host, {} as never)
  expect(signatures(registered.filter(({ path }) => path.startsWith('/tidemark.')))).toEqual(signatures(methods))
})

it('a method is restricted to nodes unless it has permissions', () => {
  for (const { path } of methods) expect(INTER_NODE_CALLS.test(path), path).toBe(!isForClients(path.replace('/tidemark.v1.', '')))
})
