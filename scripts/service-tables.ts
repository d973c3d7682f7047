/**
 * Generates the tables of gRPC services for `gen-proto.ts`. The tables of client services and of inter-node services are separate modules,
 * so that the client package includes no inter-node messages.
 */
import type { FileDescriptorProto, MethodDescriptorProto, ServiceDescriptorProto } from '@bufbuild/protobuf/wkt'

interface Service {
  readonly service: ServiceDescriptorProto
  /** The generated module that defines the service, relative to protocol/gen/. */
  readonly module: string
}

/** The only client method without permissions, because it needs no credentials. */
const AUTHENTICATE = 'Access/Authenticate'

/**
 * Returns the source of each table by file name. A service is for clients only if `permissions` has its methods, so a new service is
 * restricted to nodes by default.
 */
export function serviceTables(files: readonly FileDescriptorProto[], permissions: object): Record<string, string> {
  const services = files
    .flatMap(({ name, service }) => service.map((one) => ({ service: one, module: `./${name.replace(/\.proto$/, '.ts')}` })))
    .sort((a, b) => (a.service.name < b.service.name ? -1 : 1))
  const forClients = services.filter(({ service }) => isForClients(service, permissions))
  const forNodes = services.filter((one) => !forClients.includes(one))
  checkUniqueMethods(forClients)
  return {
    'client-services.ts': tableOf('CLIENT_SERVICES', 'The services that clients may call.', forClients),
    'node-services.ts': tableOf('NODE_SERVICES', 'The services that only nodes may call.', forNodes),
  }
}

function isForClients({ name, method }: ServiceDescriptorProto, permissions: object): boolean {
  const missing = method.map((one) => `${name}/${one.name}`).filter((path) => path !== AUTHENTICATE && !Object.hasOwn(permissions, path))
  if (missing.length === 0 || missing.length === method.length) return missing.length === 0
  throw new Error(`${missing.join(', ')}: add the permissions to GRPC_PERMISSIONS, or move an inter-node method to an inter-node service`)
}

/** The client identifies a method by its name alone. */
function checkUniqueMethods(services: readonly Service[]): void {
  const names = services.flatMap(({ service }) => service.method.map(({ name }) => name))
  const repeated = names.find((name, at) => names.indexOf(name) !== at)
  if (repeated !== undefined) throw new Error(`two client services have a method called ${repeated}; rename the new one`)
}

function tableOf(constant: string, comment: string, services: readonly Service[]): string {
  const imports = services.map(({ service, module }) => `import type { ${service.name}Service } from '${module}'\n`)
  return `/** ${comment} Made by scripts/gen-proto.ts. */\n${imports.join('')}\nexport const ${constant} = {\n${services.map(entryOf).join('')}} as const\n`
}

function entryOf({ service: { name, method }, module }: Service): string {
  const isStream = ({ clientStreaming, serverStreaming }: MethodDescriptorProto): boolean => clientStreaming || serverStreaming
  const keysOf = (methods: readonly MethodDescriptorProto[]): string =>
    methods.map((one) => `'${one.name.charAt(0).toLowerCase()}${one.name.slice(1)}'`).join(', ')
  return `  ${name}: {
    calls: [${keysOf(method.filter((one) => !isStream(one)))}],
    streams: [${keysOf(method.filter(isStream))}],
    load: async (): Promise<typeof ${name}Service> => (await import('${module}')).${name}Service,
  },\n`
}
