/** Generates the library reference: an index, and one page for each subject. */
import type { Declaration, Member } from './declarations.ts'
import { code, codeBlock, generatedFrom, link, page, table } from './markdown.ts'

interface Subject {
  readonly file: string
  readonly title: string
  /** Matches `path:name` of its declarations. If several subjects match, the last one applies. */
  readonly pattern: RegExp
}

const COMMON: Subject = { file: 'common.md', title: 'Errors and common types', pattern: /^/ }

const SUBJECTS: readonly Subject[] = [
  { file: 'connection.md', title: 'Connection', pattern: /^client\/connect|:((Connect|Tls|Auth)Options|TokenCallback)$/ },
  { file: 'topics.md', title: 'Typed topics and codecs', pattern: /^client\/(topic|lossless-json)\./ },
  { file: 'producer.md', title: 'Producer', pattern: /^client\/(producer\/|types.ts:(Producer|Outgoing|Header|Receipt|Acks))/ },
  {
    file: 'consumer.md',
    title: 'Consumer',
    pattern: /^client\/(consumer\/|types.ts:(Consumer|Reading|Message|OnDecode|.*Position|.*Lag))/,
  },
  { file: 'groups.md', title: 'Consumer groups', pattern: /^client\/group\// },
  { file: 'offset-stores.md', title: 'Offset stores', pattern: /^client\/offset-stores\/|:OffsetStore$/ },
  { file: 'workflows.md', title: 'Workflows', pattern: /^(client|protocol)\/(workflows?|journals)\// },
  { file: 'queues.md', title: 'Queues and workers', pattern: /^(client\/queue|protocol\/jobs)\// },
  { file: 'transactions.md', title: 'Transactions', pattern: /^client\/transactions\// },
  { file: 'outbox.md', title: 'Outbox', pattern: /^client\/outbox\// },
  { file: 'processors.md', title: 'Processors, windows and joins', pattern: /^client\/(processor|streams)\// },
  { file: 'tables.md', title: 'Tables', pattern: /^client\/table\// },
  { file: 'tracing.md', title: 'Tracing', pattern: /^client\/tracing\// },
  { file: 'admin.md', title: 'Admin: topics and cluster', pattern: /^client\/admin\// },
  { file: 'admin-groups.md', title: 'Admin: groups and transactions', pattern: /^client\/admin\/(group|transaction)-|transaction-states/ },
  { file: 'admin-queues.md', title: 'Admin: queues and dead letters', pattern: /^client\/queue\/.*-admin/ },
  { file: 'admin-schedules.md', title: 'Admin: schedules and delayed records', pattern: /^client\/admin\/(schedule|delayed)-/ },
  { file: 'admin-routes.md', title: 'Admin: routes and webhooks', pattern: /^client\/admin\/(route|webhook)-/ },
  { file: 'admin-security.md', title: 'Admin: users, ACLs and quotas', pattern: /^client\/admin\/(user|acl|quota)-/ },
  { file: 'admin-amqp.md', title: 'Admin: exchanges, AMQP queues and bindings', pattern: /^client\/admin\/amqp-/ },
  { file: 'admin-mirrors.md', title: 'Admin: mirrors', pattern: /^client\/admin\/mirror-/ },
  { file: 'admin-archive.md', title: 'Admin: archive', pattern: /^client\/admin\/archive-/ },
  { file: 'admin-declarative.md', title: 'Admin: declarative configuration', pattern: /^client\/admin\/declarative\// },
  { file: 'schemas.md', title: 'Schema codecs', pattern: /^(client\/)?schemas\// },
  { file: 'testing.md', title: 'Testing', pattern: /^(testing|runtime)\// },
]

const NOTICE = generatedFrom('the declarations and doc comments of the library')

/** Maps each entry point in the text of `package.json` to its source file. */
export function entryPoints(manifest: string): Record<string, string> {
  const { exports } = JSON.parse(manifest) as { exports: Record<string, string | { import: { default: string } }> }
  return Object.fromEntries(
    Object.entries(exports).flatMap(([name, target]) =>
      typeof target === 'string' ? [] : [[`tidemark${name.slice(1)}`, target.import.default.replace(/^\.\/dist\/(.*)\.js$/, '$1.ts')]],
    ),
  )
}

export function libraryPages(declarations: readonly Declaration[]): Record<string, string> {
  const bySubject = Map.groupBy(
    declarations.toSorted((a, b) => rankOf(a) - rankOf(b)),
    subjectOf,
  )
  const subjects = [...SUBJECTS, COMMON].map((subject) => ({ ...subject, own: bySubject.get(subject) ?? [] }))
  const index = page(
    '# Library reference',
    'These pages describe every export of the package. For an introduction, see [Connecting](../clients/connecting.md).',
    "Durations are milliseconds or strings such as `'30s'`. Sizes are bytes or strings such as `'1MiB'`. Offsets are `bigint`. A property whose name ends in `?` is optional.",
    NOTICE,
    ...subjects.flatMap(({ file, title, own }) => [`## [${title}](library/${file})`, exportList(own, 'library/')]),
  )
  const pages = subjects.map(({ file, title, own }) => [
    `docs/reference/library/${file}`,
    page(
      `# ${title}`,
      `This part of the [library reference](../library.md) describes ${exportList(own, '')}`,
      NOTICE,
      ...own.flatMap(section),
    ),
  ])
  return { 'docs/reference/library.md': index, ...Object.fromEntries(pages) }
}

/** Functions come first on a page, then types with methods, other exports, and the types that are not exported. */
function rankOf({ entry, signatures, members }: Declaration): number {
  if (entry === undefined) return 4
  const keyword = ['function', 'class'].findIndex((word) => signatures[0]?.text.startsWith(word))
  return keyword >= 0 ? keyword : members.some(({ isMethod }) => isMethod) ? 2 : 3
}

function subjectOf({ path, name }: Declaration): Subject {
  return SUBJECTS.findLast(({ pattern }) => pattern.test(`${path}:${name}`)) ?? COMMON
}

function linkTo(declaration: Declaration, folder = ''): string {
  return link(code(declaration.name), declaration.name, folder + subjectOf(declaration).file)
}

function exportList(declarations: readonly Declaration[], folder: string): string {
  const lists = [...Map.groupBy(declarations, ({ entry }) => entry)].flatMap(([entry, exported]) =>
    entry === undefined ? [] : `${exported.map((one) => linkTo(one, folder)).join(', ')} from ${code(entry)}`,
  )
  return `${lists.join('; ')}.`
}

function section({ name, entry, signatures, members, references }: Declaration): string[] {
  const properties = members.filter(({ isMethod }) => !isMethod)
  const methods = Map.groupBy(
    members.filter(({ isMethod }) => isMethod),
    (method) => method.name,
  )
  const usedBy = (parts: readonly { readonly text: string }[]): Declaration[] =>
    references.filter((type) => parts.some(({ text }) => text.split(/\W+/).includes(type.name)))
  const seeAlso = (types: readonly Declaration[]): string =>
    types.length === 0 ? '' : `See ${types.map((type) => linkTo(type)).join(', ')}.`
  const onlyInMethods = new Set(usedBy(members)).difference(new Set(usedBy([...signatures, ...properties])))
  return [
    `## ${name}`,
    ...signatures.flatMap(({ text, comment }) => [text === `interface ${name}` ? '' : codeBlock('ts', text), comment]),
    entry === undefined ? 'This name is not exported.' : '',
    table(['Property', 'Type', 'Description'], properties.map(propertyRow)),
    seeAlso(references.filter((type) => !onlyInMethods.has(type))),
    ...[...methods].flatMap(([method, overloads]) => [
      `### ${name}${method.startsWith('[') ? '' : '.'}${method}`,
      ...overloads.flatMap(({ text, comment }) => [codeBlock('ts', text), comment]),
      seeAlso(usedBy(overloads)),
    ]),
  ]
}

/** Puts the type on one line. The comments of nested properties move to the description. */
function propertyRow({ name, isOptional, text, comment }: Member): string[] {
  const plain = text.replaceAll(/readonly (?=\w+\??:)/g, '')
  const nested = [...plain.matchAll(/\/\*\*(.*?)\*\/\s*(\w+)/gs)].map(
    ([, note = '', key = '']) => `${code(key)}: ${note.replaceAll(/^ *\* ?/gm, '').trim()}`,
  )
  const type = plain
    .replaceAll(/\/\*.*?\*\/\s*/gs, '')
    .replaceAll(/(?<=\()\n\s*|,\n\s*(?=\))|^\| /g, '')
    .replaceAll(/(?<=[\w'>\]})])\n\s*(?=\w)/g, '; ')
  return [code(name + (isOptional ? '?' : '')), code(type), [comment, ...nested].join(' ').trim()]
}
