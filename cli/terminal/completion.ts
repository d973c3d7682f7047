/**
 * `tidemark completion`: prints shell completion scripts. Commands and options are completed from the program definition; topic and group
 * names are fetched from the cluster.
 *
 * No library is used: Commander has no completion support, and the handlers of `@bomb.sh/tab` are synchronous, so they cannot fetch names
 * from the cluster.
 */
import type { Command, Option } from 'commander'
import type { Tidemark } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/text/printable.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { write } from './output.ts'

const SHELLS = ['bash', 'zsh', 'fish'] as const

/** Commands that take the name of a group. */
const TAKES_GROUP = new Set(['group describe', 'group lag', 'group pause', 'group resume', 'group reset', 'group delete'])

/** Commands that take a transactional id. */
const TAKES_TRANSACTION = new Set(['transaction describe', 'transaction abort'])

/** Commands that take the name of a topic. */
const TAKES_TOPIC = new Set([
  'produce',
  'consume',
  'offsets',
  'topic describe',
  'topic alter',
  'topic grow',
  'topic delete',
  'queue stats',
  'queue peek',
  'queue purge',
  'queue retry',
  'queue work',
  'queue dead list',
  'queue dead redrive',
  'queue dead drop',
  'archive status',
  'archive verify',
  'archive restore',
  'cluster reassign move',
  'cluster reassign cancel',
])

export function addCompletion(program: Command): void {
  program
    .command('completion <shell>')
    .description(`print the completion script for a shell: ${SHELLS.join(', ')}`)
    .action((shell: string) => {
      return write(completionScript(shell))
    })
  // The completion scripts call this hidden command with the words typed so far. It prints one suggestion per line.
  program
    .command('complete [words...]', { hidden: true })
    .allowUnknownOption()
    .action(async (words: readonly string[], _flags: object, command: Command) => {
      const suggestions = await suggest(program, words, command.optsWithGlobals())
      await write(suggestions.map((word) => `${word}\n`).join(''))
    })
}

export function completionScript(shell: string): string {
  switch (shell) {
    case 'bash':
      return [
        '_tidemark() {',
        '  local word',
        '  COMPREPLY=()',
        // Topic and group names are untrusted. `compgen -W` would expand them, and an unquoted insertion could run as a command.
        '  while IFS= read -r word; do',
        '    [[ $word == "${COMP_WORDS[COMP_CWORD]}"* ]] && COMPREPLY+=("$(printf %q "$word")")',
        '  done < <("${COMP_WORDS[0]}" complete -- "${COMP_WORDS[@]:1:COMP_CWORD-1}" 2>/dev/null)',
        '}',
        'complete -F _tidemark tidemark',
        '',
      ].join('\n')
    case 'zsh':
      return [
        '#compdef tidemark',
        '_tidemark() {',
        '  local -a found',
        '  found=("${(@f)$("${words[1]}" complete -- "${(@)words[2,CURRENT-1]}" 2>/dev/null)}")',
        '  compadd -a found',
        '}',
        'compdef _tidemark tidemark',
        '',
      ].join('\n')
    case 'fish':
      return [
        'function __tidemark_complete',
        '  set -l words (commandline -opc)',
        '  $words[1] complete -- $words[2..] 2>/dev/null',
        'end',
        "complete -c tidemark -f -a '(__tidemark_complete)'",
        '',
      ].join('\n')
    default:
      throw new TidemarkError('USAGE', `unknown shell ${JSON.stringify(shell)}, expected one of ${SHELLS.join(', ')}`)
  }
}

/**
 * Returns the completions for the word after `words`. If an option is waiting for its value, these are its possible values. Otherwise they
 * are subcommands, topic or group names, and options.
 */
export async function suggest(program: Command, words: readonly string[], options: GlobalOptions): Promise<string[]> {
  let command = program
  const path: string[] = []
  const optionOf = (word: string): Option | undefined =>
    [...command.options, ...program.options].find((option) => option.long === word || option.short === word)
  let pendingOption: Option | undefined
  let bootstrap = options.bootstrap
  for (const word of words) {
    if (pendingOption !== undefined) {
      if (pendingOption.long === '--bootstrap') bootstrap = word
      pendingOption = undefined
    } else if (word.startsWith('-')) {
      const option = optionOf(word)
      if (option?.required) pendingOption = option
    } else {
      const next = command.commands.find((child) => child.name() === word)
      if (next === undefined) continue
      command = next
      path.push(word)
    }
  }
  const cluster = { ...options, bootstrap }
  if (pendingOption?.long === '--group') return groupNames(cluster)
  if (pendingOption?.long === '--topic') return topicNames(cluster)
  if (pendingOption !== undefined) return [...(pendingOption.argChoices ?? [])]
  const names = command.commands.filter((child) => child.name() !== 'complete').map((child) => child.name())
  const flags = [...command.options, ...program.options].map((option) => option.long).filter((long) => typeof long === 'string')
  const topics = TAKES_TOPIC.has(path.join(' ')) ? await topicNames(cluster) : []
  const groups = TAKES_GROUP.has(path.join(' ')) ? await groupNames(cluster) : []
  const transactions = TAKES_TRANSACTION.has(path.join(' ')) ? await transactionalIds(cluster) : []
  const shells = path.join(' ') === 'completion' ? SHELLS : []
  return [...names, ...topics, ...groups, ...transactions, ...shells, ...new Set(flags)]
}

function topicNames(options: GlobalOptions): Promise<string[]> {
  return namesOf(options, async ({ admin }) => (await admin.listTopics()).map((topic) => topic.name))
}

function groupNames(options: GlobalOptions): Promise<string[]> {
  return namesOf(options, async ({ admin }) => (await admin.groups.list()).map(({ group }) => group))
}

function transactionalIds(options: GlobalOptions): Promise<string[]> {
  return namesOf(options, async ({ admin }) => (await admin.transactions.list()).transactions.flatMap(({ id }) => id ?? []))
}

/**
 * Fetches names from the cluster for completion. Returns an empty list on any error and prints nothing, so that completion does not disturb
 * the shell.
 */
async function namesOf(options: GlobalOptions, list: (tm: Tidemark) => Promise<string[]>): Promise<string[]> {
  try {
    const names = await withClient({ ...options, timeout: '1s', isSilent: true }, list)
    // Omit names with control characters, which would break the one-per-line output or the display.
    return names.filter((name) => printable(name) === name)
  } catch {
    return []
  }
}
