/** How the generator decides which gRPC services clients may call. */
import { create } from '@bufbuild/protobuf'
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt'
import { expect, it } from 'vitest'
import { serviceTables } from '../../scripts/service-tables.ts'

function tablesOf(services: Record<string, string[]>, permitted: readonly string[]): Record<string, string> {
  const service = Object.entries(services).map(([name, methods]) => ({ name, method: methods.map((method) => ({ name: method })) }))
  const file = create(FileDescriptorProtoSchema, { name: 'tidemark/v1/new.proto', service })
  return serviceTables([file], Object.fromEntries(permitted.map((path) => [path, []])))
}

it('restricts a service without permissions to nodes', () => {
  const tables = tablesOf({ Public: ['Get'], Unlisted: ['Get'] }, ['Public/Get'])
  expect(tables['client-services.ts']?.match(/^ {2}\w+:/gm)).toEqual(['  Public:'])
  expect(tables['node-services.ts']?.match(/^ {2}\w+:/gm)).toEqual(['  Unlisted:'])
})

it('rejects a method without permissions in a client service', () => {
  expect(() => tablesOf({ Public: ['Get', 'Report'] }, ['Public/Get'])).toThrow('Public/Report: add the permissions')
})

it('rejects a method name that two client services have', () => {
  expect(() => tablesOf({ One: ['Get'], Two: ['Get'] }, ['One/Get', 'Two/Get'])).toThrow('two client services have a method called Get')
})
