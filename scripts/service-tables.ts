/**
 * Generates the tables of gRPC methods for `gen-proto.ts`. The client's table loads each service on demand, and has no inter-node messages.
 */
import type { FileDescriptorProto, MethodDescriptorProto, ServiceDescriptorProto } from '@bufbuild/protobuf/wkt'

interface Service {
  readonly service: ServiceDescriptorProto
  /** The generated module that defines the service, relative to protocol/gen/. */
  readonly module: string
}

/** The services that only nodes may call. The methods of the others must have permissions, or the tables in `broker/api/` do not compile. */
const NODE_SERVICES = [
  'ArchiveReports',
  'Controller',
  'ExchangeNodes',
  'GroupNodes',
  'MirrorNodes',
  'QueueCoordinator',
  'Quorum',
  'Redrive',
  'Replica',
  'RouteCoordinator',
  'TransactionCoordinator',
  'WorkflowCoordinator',
]

export function isForClients({ name }: ServiceDescriptorProto): boolean {
  return !NODE_SERVICES.includes(name)
}

/** Returns the source of each table by file name. */
export function serviceTables(files: readonly FileDescriptorProto[]): Record<string, string> {
  const services = files
    .flatMap(({ name, service }) => service.map((one) => ({ service: one, module: `./${name.replace(/\.proto$/, '.ts')}` })))
    .sort((a, b) => (a.service.name < b.service.name ? -1 : 1))
  const forClients = services.filter(({ service }) => isForClients(service))
  checkUniqueMethods(forClients)
  return { 'client-services.ts': clientTable(forClients), 'definitions.ts': definitions(services) }
}

/** The client identifies a method by its name alone. */
function checkUniqueMethods(services: readonly Service[]): void {
  const names = services.flatMap(({ service }) => service.method.map(({ name }) => name))
  const repeated = names.find((name, at) => names.indexOf(name) !== at)
  if (repeated !== undefined) throw new Error(`two client services have a method called ${repeated}; rename the new one`)
}

function definitions(services: readonly Service[]): string {
  const imports = services.map(({ service, module }) => `import { ${service.name}Service } from '${module}'\n`)
  const rows = services.flatMap(({ service: { name, method } }) =>
    method.map((one) => `  '${name}/${one.name}': ${name}Service.${keyOf(one)},\n`),
  )
  return `/** The definition of every gRPC method. Made by scripts/gen-proto.ts. */\n${imports.join('')}\nexport const DEFINITIONS = {\n${rows.join('')}} as const\n`
}

function keyOf({ name }: MethodDescriptorProto): string {
  return `${name.charAt(0).toLowerCase()}${name.slice(1)}`
}

function clientTable(services: readonly Service[]): string {
  const imports = services.map(({ service, module }) => `import type { ${service.name}Service } from '${module}'\n`)
  return `/** The services that clients may call. Made by scripts/gen-proto.ts. */\n${imports.join('')}\nexport const CLIENT_SERVICES = {\n${services.map(entryOf).join('')}} as const\n`
}

function entryOf({ service: { name, method }, module }: Service): string {
  const isStream = ({ clientStreaming, serverStreaming }: MethodDescriptorProto): boolean => clientStreaming || serverStreaming
  const keysOf = (methods: readonly MethodDescriptorProto[]): string => methods.map((one) => `'${keyOf(one)}'`).join(', ')
  return `  ${name}: {
    calls: [${keysOf(method.filter((one) => !isStream(one)))}],
    streams: [${keysOf(method.filter(isStream))}],
    load: async (): Promise<typeof ${name}Service> => (await import('${module}')).${name}Service,
  },\n`
}
