/** `tidemark amqp import`: converts RabbitMQ's definitions file to a configuration, and applies it. */
import { ConfigurationError, formatProblem } from '../../client/admin/declarative/errors.ts'
import type { AmqpConfiguration, AmqpResource, ConfigurationProblem } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { applyFile, printConfiguration, showDiff } from '../declarative/commands.ts'
import { readText } from '../declarative/configuration-file.ts'
import { plural } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note } from '../terminal/output.ts'
import { convertDefinitions } from './convert-definitions.ts'
import { readDefinitions } from './definitions.ts'
import { titleOf } from './titles.ts'

export interface ImportFlags {
  readonly vhost?: string
  readonly dryRun?: boolean
  readonly convert?: boolean
}

export async function importDefinitions(path: string, flags: ImportFlags, options: GlobalOptions): Promise<void> {
  const { name, text } = await readText(path)
  const { amqp, omitted } = convertDefinitions(readDefinitions(parse(name, text), name, flags.vhost))
  const configuration = { amqp }
  if (flags.convert) return printConfiguration({ configuration, omitted }, options)
  for (const omission of omitted) note(`omitted: ${omission}`)
  const file = { configuration, hidesExtras: true, format: (problem: ConfigurationProblem) => describeProblem(amqp, problem) }
  try {
    await withClient(options, async ({ admin }) =>
      flags.dryRun ? showDiff(await admin.diff(configuration), file, options) : applyFile(admin, file, false, options),
    )
    if (omitted.length > 0) note(`review the ${plural(omitted.length, 'omission')} above the plan`)
  } catch (error) {
    if (!(error instanceof ConfigurationError)) throw error
    for (const problem of error.problems) note(file.format(problem))
    note(
      `error: ${name} has ${plural(error.problems.length, 'problem')} [INVALID_CONFIG]. Nothing was changed. To edit the import, use --convert.`,
    )
    process.exitCode = EXIT.usage
  }
}

function parse(name: string, text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (error) {
    // The rest of the message can quote a password.
    const position = / \(line \d+ column \d+\)$/.exec((error as Error).message)?.[0] ?? ''
    throw new TidemarkError('USAGE', `${name} is not valid JSON${position}: export it with \`rabbitmqctl export_definitions FILE\``)
  }
}

/** Names the resource, because its index in the configuration differs from that in the file. */
function describeProblem(amqp: AmqpConfiguration, { path, message }: ConfigurationProblem): string {
  const [, section, index, ...rest] = path
  const spec = amqp[section as keyof AmqpConfiguration]?.[index as number]
  if (spec === undefined) return message
  return `${titleOf({ ...spec, kind: String(section).slice(0, -1) } as AmqpResource)}: ${formatProblem({ path: rest, message })}`
}
