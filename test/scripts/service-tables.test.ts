/** How the generator decides which gRPC services clients may call. */
import { create } from '@bufbuild/protobuf'
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt'
import { expect, it } from 'vitest'
import { serviceTables } from '../../scripts/service-tables.ts'

function tablesOf(services: Record<string, string[]>): Record<string, string> {
  const service = Object.entries(services).map(([name, methods]) => ({ name, method: methods.map((method) => ({ name: method })) }))
  const file = create(FileDescriptorProtoSchema, { name: 'tidemark/v1/new.proto', service })
  return serviceTables([file])
}

it('leaves the services for nodes out of the table of the client', () => {
  const tables = tablesOf({ Public: ['Get'], Redrive: ['Get'] })
  expect(tables['client-services.ts']?.match(/^ {2}\w+:/gm)).toEqual(['  Public:'])
  expect(tables['definitions.ts']?.match(/'\w+\/Get'/g)).toEqual(["'Public/Get'", "'Redrive/Get'"])
})

it('rejects a method name that two client services have', () => {
  expect(() => tablesOf({ One: ['Get'], Two: ['Get'] })).toThrow('two client services have a method called Get')
})
