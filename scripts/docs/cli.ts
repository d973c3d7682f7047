/** Generates the command-line reference from the command definitions, which `--help` also prints. */
import type { Argument, Command, Option } from 'commander'
import { createProgram } from '../../cli/main.ts'
import { EXIT } from '../../cli/terminal/exit-codes.ts'
import { code, codeBlock, escaped, generatedFrom, link, page, sentence, table } from './markdown.ts'

const EXIT_MEANINGS: Readonly<Record<keyof typeof EXIT, string>> = {
  ok: 'Success',
  failed: 'Failure',
  usage: 'Usage error',
  notFound: 'Not found',
  refused: 'The command is valid, but conflicts with the current state, for example because the topic exists or the group has members',
  unhealthy: 'The cluster is unhealthy',
  differences: '`diff` or `mirror verify` found differences',
  interrupted: 'Interrupted',
}

export async function cliPage(): Promise<string> {
  const program = await createProgram()
  return page(
    '# Command-line reference',
    'This page lists every command and option of `tidemark`. For an introduction, see [Command line](../clients/command-line.md).',
    generatedFrom('the command definitions in `cli/`'),
    table(
      ['Command', 'Purpose'],
      subcommandsOf(program).map((command) => [
        link(code(command.name()), command.name()),
        prose(command.summary() || command.description()),
      ]),
    ),
    '## Global options',
    'Every command accepts these options and `--help`.',
    optionTable(program),
    '## Exit status',
    table(
      ['Status', 'Meaning'],
      Object.entries(EXIT).map(([name, status]) => [String(status), EXIT_MEANINGS[name as keyof typeof EXIT]]),
    ),
    ...subcommandsOf(program).flatMap((command) => section(command, [])),
  )
}

function subcommandsOf(command: Command): Command[] {
  return command
    .createHelp()
    .visibleCommands(command)
    .filter((visible) => command.commands.includes(visible))
}

function section(command: Command, parents: readonly string[]): string[] {
  const path = [...parents, command.name()]
  const described = command.registeredArguments.filter((argument) => describe(argument) !== '')
  return [
    `${'#'.repeat(path.length + 1)} ${path.join(' ')}`,
    codeBlock('text', `tidemark ${path.join(' ')} ${command.usage()}`),
    prose(command.description()),
    command.aliases().length === 0 ? '' : `Alias: ${command.aliases().map(code).join(', ')}.`,
    table(
      ['Argument', 'Description'],
      described.map((argument) => [code(argument.name()), describe(argument)]),
    ),
    optionTable(command),
    notesOf(command),
    ...subcommandsOf(command).flatMap((subcommand) => section(subcommand, path)),
  ]
}

function optionTable(command: Command): string {
  const rows = command.options
    .filter(({ hidden }) => !hidden)
    .map((option) => [
      code(option.flags),
      describe(option) + (option.mandatory && !option.description.includes('(required)') ? ' (required)' : ''),
      option.envVar ? code(option.envVar) : '',
    ])
  return table(['Option', 'Description', 'Environment variable'], rows)
}

function describe({ description, argChoices, defaultValue, defaultValueDescription }: Argument | Option): string {
  const fallback = defaultValueDescription ?? (['string', 'number'].includes(typeof defaultValue) ? String(defaultValue) : '')
  return [
    // Not capitalized, because a description may start with a literal value.
    escaped(description),
    argChoices === undefined ? '' : `one of ${argChoices.map(code).join(', ')}`,
    fallback === '' ? '' : `default: ${code(fallback)}`,
  ]
    .filter((part) => part !== '')
    .join('; ')
}

/** The text from `addHelpText`, which Commander exposes only by printing it. */
function notesOf(command: Command): string {
  let printed = ''
  command.configureOutput({ writeOut: (text) => void (printed += text) }).outputHelp()
  return escaped(printed.replace(command.helpInformation(), '').trim())
}

function prose(text: string): string {
  return escaped(sentence(text))
}
