/** `tidemark config`: prints and documents node and topic settings. */
import { styleText } from 'node:util'
import type { Command } from 'commander'
import type { AllowedType } from '../../protocol/settings/allowed-values.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { addNodeOptions, loadFromFlags, type NodeFlags, nodeFlagsOf } from './node-options.ts'
import { printRows, write } from '../terminal/output.ts'

export function addConfig(program: Command): void {
  const config = program.command('config').description('show and describe settings')
  addNodeOptions(config.command('print').description('print the value and source of each node setting')).action(
    (_flags: NodeFlags, command: Command) => print(nodeFlagsOf(command), command.optsWithGlobals()),
  )
  config
    .command('describe')
    .description('describe all node and topic settings and their defaults')
    .action((_flags: object, command: Command) => describe(command.optsWithGlobals()))
}

async function print(flags: NodeFlags, options: GlobalOptions): Promise<void> {
  const { entries } = await loadFromFlags(flags)
  await printRows(
    entries.map(({ key, value, source }) => ({ key, value, source })),
    options.output,
  )
}

interface Setting {
  readonly type: AllowedType
  readonly defaultText: string
  readonly text: string
}

type SettingDescription = {
  readonly of: 'node' | 'topic'
  readonly key: string
  readonly default: string
  readonly allowed: string
  /** The environment variable. Empty for topic settings. */
  readonly environment: string
  readonly text: string
}

async function describe(options: GlobalOptions): Promise<void> {
  const settings = await allSettings()
  if (options.output === 'table' && process.stdout.isTTY) await write(settings.map((one) => entry(one, process.stdout.columns)).join('\n'))
  else await printRows(settings, options.output)
}

async function allSettings(): Promise<readonly SettingDescription[]> {
  const [{ environmentName }, { NODE_SETTINGS }, { TOPIC_SETTINGS }, { allowedValues }] = await Promise.all([
    import('../../broker/config/config.ts'),
    import('../../broker/config/node-settings.ts'),
    import('../../protocol/settings/topic-config.ts'),
    import('../../protocol/settings/allowed-values.ts'),
  ])
  const described = (of: SettingDescription['of'], key: string, { type, defaultText, text }: Setting): SettingDescription => {
    const { range, words } = allowedValues(type)
    const allowed = [...(range === undefined ? [] : [range]), ...words].join(', ')
    return { of, key, default: defaultText, allowed, environment: of === 'node' ? environmentName(key) : '', text }
  }
  return [
    ...Object.entries(NODE_SETTINGS).map(([key, setting]) => described('node', key, setting)),
    ...Object.entries(TOPIC_SETTINGS).map(([key, setting]) =>
      described('topic', key, { ...setting, defaultText: setting.initialText ?? setting.defaultText }),
    ),
  ]
}

/** Formats a setting as a paragraph, because the descriptions are too long for a terminal table. */
function entry({ of, key, default: defaultText, allowed, environment, text }: SettingDescription, width: number): string {
  const facts = [
    `default ${defaultText === '' ? 'empty' : defaultText}`,
    `allowed ${allowed}`,
    ...(environment === '' ? [] : [`environment ${environment}`]),
  ]
  const lines = [...wrap(text, width - 4), ...wrap(facts.join('; '), width - 4)]
  return [styleText('bold', `${of} ${key}`), ...lines.map((line) => `    ${line}`), ''].join('\n')
}

function wrap(text: string, width: number): readonly string[] {
  const lines = ['']
  for (const word of text.split(' ')) {
    const last = lines.at(-1) ?? ''
    if (last === '') lines[lines.length - 1] = word
    else if (last.length + 1 + word.length > width) lines.push(word)
    else lines[lines.length - 1] = `${last} ${word}`
  }
  return lines
}
