/** Generates the HTTP reference from the OpenAPI document that nodes serve. */
import { openApi } from '../../broker/transport/http/openapi.ts'
import { VERSION } from '../../protocol/version.ts'
import { code, escaped, generatedFrom, link, page, table } from './markdown.ts'

interface Schema {
  readonly $ref?: string
  readonly type?: string | readonly string[]
  readonly description?: string
  readonly properties?: Readonly<Record<string, Schema>>
  readonly required?: readonly string[]
  readonly items?: Schema
  readonly anyOf?: readonly Schema[]
  readonly oneOf?: readonly Schema[]
  readonly enum?: readonly string[]
  readonly default?: string | number | boolean
  readonly maximum?: number
  readonly maxItems?: number
}

interface Body {
  readonly content: Readonly<Record<string, { readonly schema: Schema }>>
}

interface Operation {
  readonly summary?: string
  readonly parameters?: readonly { readonly name: string; readonly in: string; readonly schema: Schema }[]
  readonly requestBody?: Body
  readonly responses: { readonly 200: Body }
}

interface OpenApi {
  readonly paths: Readonly<Record<string, Readonly<Record<string, Operation>>>>
  readonly components: { readonly schemas: Readonly<Record<string, Schema>> }
}

const GRPC_PREFIX = 'POST /tidemark.v1.'

/** Longer enumerations, such as the error codes, are shown as their type. */
const ENUM_VALUES_MAX = 20

export function httpPage(): string {
  const { paths, components } = openApi(VERSION) as OpenApi
  const operations = Object.entries(paths).flatMap(([path, methods]) =>
    Object.entries(methods).map(([method, operation]) => ({ ...operation, route: `${method.toUpperCase()} ${path}` })),
  )
  const { routes = [], calls = [] } = Object.groupBy(operations, ({ route }) => (route.startsWith(GRPC_PREFIX) ? 'calls' : 'routes'))
  const objects = new Set(referencesIn(routes))
  for (const name of objects) for (const nested of referencesIn(components.schemas[name])) objects.add(nested)
  return page(
    '# HTTP API reference',
    'This page lists the routes for records, jobs and transactions, and the [gRPC methods](#grpc-methods) that are available over HTTP. For an introduction, see [HTTP](../clients/http.md).',
    'A field whose name ends in `?` is optional. A failed request returns an [Error](#error) with one of the [error codes](errors.md).',
    generatedFrom('the OpenAPI document (`GET /openapi.json`)'),
    routes.map(({ route }) => `- ${link(code(route), route)}`).join('\n'),
    ...routes.flatMap((operation) => [`## ${operation.route}`, ...operationBlocks(operation)]),
    '## Objects',
    ...[...objects].sort().flatMap((name) => [`### ${name}`, ...schemaBlocks('Fields', components.schemas[name] ?? {})]),
    '## gRPC methods',
    `Call a method with \`${GRPC_PREFIX}SERVICE/METHOD\` and a JSON body. \`/openapi.json\` and the [.proto files](../../protocol/proto/tidemark/v1/) describe the messages.`,
    table(
      ['Method', 'Description'],
      calls.map(({ route, summary = '' }) => [code(route.slice(GRPC_PREFIX.length)), escaped(summary)]),
    ),
  )
}

function referencesIn(value: unknown): string[] {
  return JSON.stringify(value).match(/(?<=#\/components\/schemas\/)\w+/g) ?? []
}

function operationBlocks({ summary = '', parameters = [], requestBody, responses }: Operation): string[] {
  const rows = (location: string): string[][] =>
    parameters.filter((parameter) => parameter.in === location).map(({ name, schema }) => row(name, schema))
  const body = (title: string, content: Body['content'] = {}): string[] =>
    Object.entries(content).flatMap(([type, { schema }]) => schemaBlocks(`**${title}** (${code(type)})`, schema))
  return [
    summary,
    table(['Query parameter', 'Type', 'Description'], rows('query')),
    table(['Header', 'Type', 'Description'], rows('header')),
    ...body('Request', requestBody?.content),
    ...body('Response', responses[200].content),
  ]
}

function schemaBlocks(title: string, schema: Schema): string[] {
  return (schema.anyOf ?? schema.oneOf ?? [schema]).flatMap((form, index) => {
    const lead = index === 0 ? title : 'Or'
    return form.properties === undefined
      ? [`${lead}: ${typeOf(form)}`]
      : [`${lead}:`, table(['Field', 'Type', 'Description'], fieldRows(form, ''))]
  })
}

function fieldRows({ properties = {}, required = [] }: Schema, prefix: string): string[][] {
  return Object.entries(properties).flatMap(([name, field]) => [
    row(`${prefix}${name}${required.includes(name) ? '' : '?'}`, field),
    ...fieldRows(field.items ?? field, `${prefix}${name}${field.items === undefined ? '' : '[]'}.`),
  ])
}

function row(name: string, schema: Schema): string[] {
  const maximum = schema.maximum ?? schema.maxItems
  const limit = maximum === undefined ? '' : ` At most ${maximum.toLocaleString('en')}.`
  const fallback = schema.default === undefined ? '' : ` Default: ${schema.default}.`
  return [code(name), typeOf(schema), `${escaped(schema.description ?? '')}${limit}${fallback}`.trim()]
}

function typeOf(schema: Schema): string {
  const name = schema.$ref?.split('/').at(-1)
  if (name !== undefined) return link(name, name)
  if (schema.enum !== undefined && schema.enum.length <= ENUM_VALUES_MAX) return schema.enum.map(code).join(', ')
  if (schema.items !== undefined) return `array of ${typeOf(schema.items)}`
  return ((schema.anyOf ?? schema.oneOf)?.map(typeOf) ?? [schema.type ?? 'any'].flat()).join(' or ')
}
