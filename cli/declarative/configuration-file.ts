/** Loads a configuration file, and reports its problems with their positions. */
import { dirname } from 'node:path'
import { readConfiguration } from '../../client/admin/declarative/desired-state.ts'
import { ConfigurationError } from '../../client/admin/declarative/errors.ts'
import type { Admin, Configuration, ConfigurationProblem, Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { decodeText } from '../../protocol/text/text-files.ts'
import { encoderOf } from '../schemas/schema-options.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { asUsage, plural } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { readInput } from '../terminal/file-input.ts'
import { note, printOne } from '../terminal/output.ts'
import { resolveReferences } from './secret-references.ts'
import { unexpandedVariables } from './unexpanded-variables.ts'
import { type FileProblem, YamlFile } from './yaml-file.ts'

const FILE_BYTES_MAX = 64 * 1024 * 1024

export interface ConfigurationFile {
  readonly configuration: Configuration
  /** Set by a command that cannot prune. */
  readonly hidesExtras?: boolean
  /** Formats a problem as `file:line:column: message`. */
  format(problem: ConfigurationProblem): string
}

export async function readText(path: string): Promise<{ readonly name: string; readonly text: string }> {
  const name = path === '-' ? '<stdin>' : path
  const bytes = await readInput(path, name, FILE_BYTES_MAX)
  if (bytes === undefined) throw new TidemarkError('USAGE', `${name} cannot be read: it is larger than ${FILE_BYTES_MAX} bytes`)
  return { name, text: asUsage(() => decodeText(bytes, name)) }
}

/** Calls `work` with the content of a file. If the file has problems, prints all of them and sets the exit status instead. */
export async function withConfigurationFile(
  path: string,
  options: GlobalOptions,
  work: (admin: Admin, file: ConfigurationFile) => Promise<void>,
): Promise<void> {
  const { name, text } = await readText(path)
  const yaml = new YamlFile(text)
  if (yaml.value === undefined) return report(name, yaml.problems, options)
  const configuration = yaml.value as Configuration
  const locate = (problems: readonly ConfigurationProblem[]): FileProblem[] => problems.map((problem) => yaml.locate(problem))
  // Checked before references are resolved, because a secret may contain any characters.
  for (const warning of locate(unexpandedVariables(configuration))) note(`warning: ${formatLine(name, warning)}`)
  const inFile = [...yaml.problems, ...locate(resolveReferences(configuration, dirname(path)))]
  let problems = await problemsOf(configuration)
  const isValid = inFile.length + problems.length === 0
  try {
    await withClient(options, async (tm) => {
      const { admin } = tm
      if (isValid) await checkSubjects(tm, configuration)
      // An invalid file is still compared with the cluster, so that one run reports all problems.
      if (isValid) await work(admin, { configuration, format: (problem) => formatLine(name, yaml.locate(problem)) })
      else await admin.diff(configuration)
    })
    if (isValid) return
  } catch (error) {
    if (error instanceof ConfigurationError) problems = error.problems
    else if (isValid) throw error
    else note(`the file was not checked against the cluster: ${TidemarkError.from(error).message}`)
  }
  // A value that could not be read is absent from the configuration. Do not also report it as missing.
  const reported = new Set(inFile.map(({ line, column }) => `${line}:${column}`))
  await report(name, [...inFile, ...locate(problems).filter(({ line, column }) => !reported.has(`${line}:${column}`))], options)
}

/** The records of a file are not encoded, because the plan would then change with each version of a schema. */
async function checkSubjects(tm: Tidemark, { schedules }: Configuration): Promise<void> {
  const plain = Object.values(schedules ?? {}).flatMap((one) => (typeof one?.to === 'string' && one.encoding !== 'base64' ? [one] : []))
  const remedy = 'use `tidemark schedule create`, or give the bytes with `encoding: base64`'
  await mapConcurrently([...Map.groupBy(plain, ({ to }) => to as string)], 32, async ([topic, own]) => {
    const parts = (['key', 'value'] as const).filter((part) => own.some((one) => (one[part] ?? null) !== null))
    await (await encoderOf(tm, topic, {}))?.checkPlain('a schedule in a file', parts, remedy)
  })
}

/** A function of its own, so that the parsed resources can be garbage-collected before the plan is made. */
async function problemsOf(configuration: Configuration): Promise<readonly ConfigurationProblem[]> {
  return (await readConfiguration(configuration)).root.problems
}

function formatLine(name: string, { line, column, message }: FileProblem): string {
  return `${name}:${line}:${column}: ${message}`
}

async function report(name: string, found: readonly FileProblem[], { output }: GlobalOptions): Promise<void> {
  const unique = new Map(found.map((problem) => [formatLine(name, problem), problem]))
  const problems = [...unique.values()].sort((a, b) => a.line - b.line || a.column - b.column)
  process.exitCode = EXIT.usage
  for (const problem of problems) note(formatLine(name, problem))
  note(`error: ${name} has ${plural(problems.length, 'problem')} [INVALID_CONFIG]. Nothing was changed.`)
  if (output !== 'table') await printOne({ problems: problems.map((problem) => ({ file: name, ...problem })) }, output)
}
