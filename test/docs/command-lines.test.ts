/** Checks the `tidemark` commands in the manual's shell examples against the CLI's definitions, without running them. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Command } from 'commander'
import { expect, it } from 'vitest'
import { createProgram } from '../../cli/main.ts'

const root = join(import.meta.dirname, '../..')
const program = await createProgram()

/** A comment, a redirection, a command separator, or a word with its quoted parts. */
const TOKEN = /#.*|\d?[<>]+ *[^\s|;)]+|(?<separator>[\n|&;()])|(?<word>(?:'[^']*'|"(?:\\.|[^"\\])*"|[^\s|&;()<>'"])+)/g

/** `admin` is the shell function that the Kubernetes page defines. */
const EXECUTABLE = /^(tidemark|\.\/tidemark|cli\/tidemark\.mjs|admin)$/

/** The words that can precede the executable. */
const PREFIX = /^(\w+=.*|-.*|npx|node|sudo|exec|time|if|then|else|while|until|do|[{!])$/

/** Returns the arguments of each `tidemark` command in a shell script. */
function commandsOf(script: string): string[][] {
  const commands: string[][] = [[]]
  const unfolded = script.replaceAll('\\\n', ' ').replaceAll(/"(\$\([^()]*\))"/g, '$1')
  for (const { groups: { separator, word } = {} } of unfolded.matchAll(TOKEN)) {
    if (separator !== undefined) commands.push([])
    if (word !== undefined) commands.at(-1)?.push(word.replaceAll(/(['"])(.*?)\1/gs, '$2'))
  }
  return commands.flatMap((words) => {
    const start = words.findIndex((word) => !PREFIX.test(word))
    return EXECUTABLE.test(words[start] ?? '') ? [words.slice(start + 1)] : []
  })
}

/** Descends through the subcommands as commander does, but calls no hook or action. Throws if an option's value is missing or invalid. */
function problemOf(command: Command, args: string[], inherited: readonly string[] = []): string | undefined {
  const { operands, unknown } = command.parseOptions(args.filter((word) => word !== '--help' && word !== '--version'))
  const [name, ...rest] = [...inherited, ...operands]
  if (name === undefined || command.commands.length === 0) return unknown[0] === undefined ? undefined : `unknown option ${unknown[0]}`
  const subcommand = command.commands.find((one) => [one.name(), ...one.aliases()].includes(name))
  return subcommand === undefined ? `unknown command ${name}` : problemOf(subcommand, unknown, rest)
}

it('the shell examples use only commands and options that exist', () => {
  const commands = globSync(['README.md', 'docs/**/*.md'], { cwd: root }).flatMap((page) =>
    [...readFileSync(join(root, page), 'utf8').matchAll(/^ *```sh\n(.*?)^ *```$/gms)]
      .flatMap(([, script = '']) => commandsOf(script))
      .map((args) => ({ page, args })),
  )
  expect(commands.length).toBeGreaterThan(150)
  for (const { page, args } of commands) expect.soft(problemOf(program, args), `${page}: tidemark ${args.join(' ')}`).toBeUndefined()
})

it.each([
  ['tidemark topics list', ['unknown command topics']],
  ['npx tidemark -o json queue dead replay orders', ['unknown command replay']],
  ["echo 'a # b' | ./tidemark produce orders --group g", ['unknown option --group']],
  ['A=1 \\\n  tidemark serve \\\n  --port 1', ['unknown option --port']],
  ['id="$(tidemark queue add a -x)" && admin user add b', ['unknown option -x', 'unknown command add']],
  ["tidemark consume a -f '%k|%v' 2>&1 --tail", ['unknown option --tail']],
  ['tidemark consume a --offset -5 --tls | grep -v b # tidemark c', [undefined]],
  ['tidemark queue work a -g b -- ./send.sh --fast', [undefined]],
  ['kubectl -n tidemark create secret', []],
])('checks %j', (script, problems) => {
  expect(commandsOf(script).map((args) => problemOf(program, args))).toEqual(problems)
})
