/** `tidemark schema …`: manage the schema registry. */
import { setTimeout } from 'node:timers/promises'
import { type Command, Option } from 'commander'
import { elementSources, memberSources } from '../../protocol/json/json-source.ts'
import { nearestName } from '../../protocol/naming/nearest-name.ts'
import { printable } from '../../protocol/text/printable.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { httpTransport } from '../../schemas/http-transport.ts'
import type { RegistrySchema, SubjectVersion } from '../../schemas/registry-api.ts'
import { RegistryClient, subjectPath } from '../../schemas/registry-client.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { collect, durationOf, plural, wholeNumber } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, printRows, type Row, write } from '../terminal/output.ts'
import { readSchemaFile, type SchemaFileFlags } from './schema-file.ts'
import { withinRateLimit } from '../../schemas/rate-limit.ts'
import { importRegistry } from '../../schemas/registry-import.ts'
import { findSubjects } from '../../schemas/topic-subjects.ts'
import { startStatusLine } from '../terminal/progress.ts'

interface Options extends GlobalOptions, SchemaFileFlags {
  readonly registry?: string
  readonly deleted?: boolean
  readonly id?: string
  readonly normalize?: boolean
  readonly ignoreRules?: boolean
}

export function addSchema(program: Command): void {
  const parent = program.command('schema').description('manage Avro, Protobuf and JSON schemas')
  const add = (usage: string, description: string): Command =>
    parent.command(usage).description(description).option('--registry <url>', 'use this external registry')
  const addWithFile = (name: string, description: string): Command =>
    add(`${name} <subject> <file>`, description)
      .addOption(new Option('--type <type>', 'the format (default: from .avsc, .proto or .json)').choices(['avro', 'protobuf', 'json']))
      .option('--reference <name=subject[:version]>', 'a registered schema that the file refers to; may be repeated', collect)
      .option('--normalize', 'store the schema with a standard spelling and order')
  add('list [prefix]', 'list subjects with their latest version')
    .option('--deleted', 'include soft-deleted subjects and versions')
    .action((prefix: string | undefined, _flags: object, command: Command) => list(prefix ?? '', command.optsWithGlobals()))
  add('show [subject] [version]', 'print a schema, by default the latest version')
    .option('--id <id>', 'select the schema by its id')
    .option('--deleted', 'include soft-deleted versions')
    .action((subject: string | undefined, version: string | undefined, _flags: object, command: Command) =>
      show(subject, version, command.optsWithGlobals()),
    )
  addWithFile('register', 'add a version to a subject, unless it already has this schema').action(
    (subject: string, path: string, _flags: object, command: Command) => register(subject, path, command.optsWithGlobals()),
  )
  addWithFile('check', 'exit with status 1 if the schema is incompatible with the subject').action(
    (subject: string, path: string, _flags: object, command: Command) => check(subject, path, command.optsWithGlobals()),
  )
  parent
    .command('import <url>')
    .description(
      'copy another registry with its ids, versions and compatibility levels; can be repeated, and exits with status 1 if anything is left out',
    )
    .option('--ignore-rules', 'import schemas and settings without their rules and metadata, which are not supported')
    .action((url: string, _flags: object, command: Command) => copy(url, command.optsWithGlobals()))
}

function external(url: string, { timeout }: Options): RegistryClient {
  return new RegistryClient(withinRateLimit(httpTransport({ url, timeoutMs: durationOf(timeout, '--timeout') }), setTimeout))
}

async function withRegistry<Result>(options: Options, work: (registry: RegistryClient) => Promise<Result>): Promise<Result> {
  if (options.registry !== undefined) return work(external(options.registry, options))
  const { registryOf } = await import('../../client/schemas/registry.ts')
  return withClient(options, (tm) => work(registryOf(tm)))
}

function list(prefix: string, options: Options): Promise<void> {
  const query = `?deleted=${options.deleted === true}`
  return withRegistry(options, async (registry) => {
    const subjects = (await registry.call<string[]>('GET', `/subjects${query}`)).filter((subject) => subject.startsWith(prefix)).sort()
    const rows: Row[] = subjects.map((subject) => ({ subject }))
    await mapConcurrently([...subjects.entries()], 32, async ([at, subject]) => {
      const path = `${subjectPath(subject)}/versions/latest${query}`
      const latest = await registry.find<SubjectVersion>('GET', path).catch((error: unknown) => {
        // Listing a subject needs only `describe`.
        if (TidemarkError.from(error).code !== 'SUBJECT_AUTHORIZATION_FAILED') throw error
      })
      if (latest === undefined) return
      const { version, id, schemaType = 'AVRO', deleted = false } = latest
      rows[at] = { subject, version, id, type: schemaType, ...(options.deleted && { deleted }) }
    })
    await printRows(rows, options.output)
  })
}

async function show(subject: string | undefined, version: string | undefined, options: Options): Promise<void> {
  if ((subject === undefined) === (options.id === undefined)) throw new TidemarkError('USAGE', 'pass either a subject or --id')
  const path =
    subject === undefined
      ? `/schemas/ids/${wholeNumber(options.id ?? '', '--id')}`
      : `${subjectPath(subject)}/versions/${encodeURIComponent(version ?? 'latest')}?deleted=${options.deleted === true}`
  const found = await withRegistry(options, (registry) =>
    registry.call<RegistrySchema | SubjectVersion>('GET', path).catch(async (cause: unknown) => {
      const { code, message } = TidemarkError.from(cause)
      if (code !== 'UNKNOWN_SCHEMA' || subject === undefined) throw cause
      throw new TidemarkError(code, message.replace(/\.$/, '') + (await suggestion(registry, subject)), { cause })
    }),
  )
  const schemaType = found.schemaType ?? 'AVRO'
  if (options.output !== 'table') return printOne({ ...found, schemaType }, options.output)
  note('id' in found ? `${found.subject} version ${found.version}: id ${found.id}, ${schemaType}` : `id ${options.id}, ${schemaType}`)
  for (const reference of found.references ?? []) note(`reference ${reference.name}=${reference.subject}:${reference.version}`)
  await write(`${printable(schemaType === 'PROTOBUF' ? found.schema.trimEnd() : indentJson(found.schema.trim()), '\n\t')}\n`)
}

/** Works on the text, so that numbers keep every digit. */
function indentJson(text: string, indent = '\n'): string {
  const inner = `${indent}  `
  const items = text.startsWith('{')
    ? [...memberSources(text)].map(([name, value]) => `${JSON.stringify(name)}: ${indentJson(value, inner)}`)
    : (text.startsWith('[') ? elementSources(text) : []).map((value) => indentJson(value, inner))
  return items.length === 0 ? text : `${text.at(0)}${inner}${items.join(`,${inner}`)}${indent}${text.at(-1)}`
}

async function register(subject: string, path: string, options: Options): Promise<void> {
  const body = await readSchemaFile(path, options)
  const { id, version } = await withRegistry(options, async (registry) => {
    const query = `?normalize=${options.normalize === true}`
    const added = await registry.call<Partial<SubjectVersion>>('POST', `${subjectPath(subject)}/versions${query}`, body)
    // Some registries return only the id.
    return added.version === undefined ? registry.call<SubjectVersion>('POST', subjectPath(subject) + query, body) : added
  })
  await printOne({ subject, version, id }, options.output)
}

async function check(subject: string, path: string, options: Options): Promise<void> {
  const body = await readSchemaFile(path, options)
  await withRegistry(options, async (registry) => {
    const route = `/compatibility${subjectPath(subject)}/versions?verbose=true&normalize=${options.normalize === true}`
    const result = await registry.call<{ is_compatible: boolean; messages?: string[] }>('POST', route, body)
    const { is_compatible: compatible, messages: problems = [] } = result
    if ((await registry.find('GET', `${subjectPath(subject)}/versions`)) === undefined) await checkNewSubject(registry, subject)
    if (!compatible) process.exitCode = EXIT.failed
    if (options.output !== 'table') return printOne({ subject, compatible, problems }, options.output)
    const lines = [`${path} is ${compatible ? 'compatible' : 'incompatible'} with ${subject}`, ...problems]
    await write(`${lines.map((line) => printable(line)).join('\n  ')}\n`)
  })
}

/** A subject's first version is compatible, but the name of a topic in place of its subject is a mistake. */
async function checkNewSubject(registry: RegistryClient, subject: string): Promise<void> {
  const problem = `the subject ${subject} has no version to compare with${await suggestion(registry, subject)}`
  const { key, value } = await findSubjects(registry, subject)
  if ((key ?? value) !== undefined) throw new TidemarkError('UNKNOWN_SCHEMA', problem)
  note(`warning: ${problem}`)
}

/** The end of a message about a missing subject, which is often a topic name without its suffix. */
async function suggestion(registry: RegistryClient, subject: string): Promise<string> {
  const subjects = await registry.call<string[]>('GET', '/subjects').catch((): string[] => [])
  const suffixed = [`${subject}-value`, `${subject}-key`].find((name) => subjects.includes(name))
  const nearest = suffixed ?? nearestName(subject, subjects) ?? nearestName(`${subject}-value`, subjects)
  return nearest === undefined || subjects.includes(subject) ? '' : `; did you mean ${nearest}?`
}

async function copy(url: string, options: Options): Promise<void> {
  const source = external(url, options)
  const { failures, ...counts } = await withRegistry(options, (target) => {
    const status = startStatusLine()
    return importRegistry(source, target, options.ignoreRules === true, (text) => status.update(text)).finally(() => status.stop())
  })
  await printOne(options.output === 'table' ? counts : { ...counts, failures }, options.output)
  if (counts.subjects === 0) note('warning: the source lists no subjects; check the URL and the permissions of its user')
  if (failures.length === 0) return
  for (const failure of failures) note(`not imported: ${failure}`)
  note(
    `error: the import is incomplete, with ${plural(failures.length, 'failure')}. Records that use these schemas cannot be read correctly.`,
  )
  process.exitCode = EXIT.failed
}
