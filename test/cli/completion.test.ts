import { spawnSync } from 'node:child_process'
import { describe, expect, it } from 'vitest'
import { completionScript, suggest } from '../../cli/terminal/completion.ts'
import type { GlobalOptions } from '../../cli/connection/connect.ts'
import { createProgram } from '../../cli/main.ts'

const options: GlobalOptions = { bootstrap: '127.0.0.1:1', output: 'table', yes: false, debug: false, timeout: '1s' }
const after = async (...words: string[]) => suggest(await createProgram(), words, options)

describe('a completion script', () => {
  it.for(['bash', 'zsh', 'fish'] as const)('for %s has valid syntax', (shell, { skip }) => {
    const checked = spawnSync(shell, ['-n'], { input: completionScript(shell), encoding: 'utf8' })
    if (checked.error !== undefined) skip(`there is no ${shell} here`)
    expect(checked).toMatchObject({ status: 0, stderr: '' })
  })

  it('for bash offers the suggestions that match the typed prefix', () => {
    const script = [
      'tidemark() { [ "$1 $2 $3" = "complete -- topic" ] && printf "create\\ndelete\\ndescribe\\n"; }',
      completionScript('bash'),
      'COMP_WORDS=(tidemark topic de)',
      'COMP_CWORD=2',
      '_tidemark',
      'echo "${COMPREPLY[@]}"',
    ].join('\n')
    expect(spawnSync('bash', [], { input: script, encoding: 'utf8' })).toMatchObject({ stdout: 'delete describe\n', stderr: '' })
  })

  it('for bash executes no shell syntax in a name, whether the name is offered or accepted', () => {
    const script = [
      `tidemark() { printf '%s\\n' 'g$(echo run >&2)' 'g; echo run' 'g\\h'; }`,
      completionScript('bash'),
      'COMP_WORDS=(tidemark group describe g)',
      'COMP_CWORD=3',
      '_tidemark',
      'for word in "${COMPREPLY[@]}"; do eval "printf \'%s\\n\' $word"; done',
    ].join('\n')
    const names = 'g$(echo run >&2)\ng; echo run\ng\\h\n'
    expect(spawnSync('bash', [], { input: script, encoding: 'utf8' })).toMatchObject({ stdout: names, stderr: '' })
  })
})

describe('suggestions', () => {
  it('list the commands, and then their subcommands', async () => {
    expect(await after()).toEqual(expect.arrayContaining(['topic', 'produce', 'consume', '--bootstrap']))
    expect(await after('topic')).toEqual(expect.arrayContaining(['create', 'list', 'describe']))
    expect(await after()).not.toContain('complete')
  })

  it('include the subcommands and options of a command that is loaded on demand', async () => {
    expect(await after('webhook')).toEqual(expect.arrayContaining(['create', 'rotate-secret']))
    expect(await after('webhook', 'create')).toContain('--from-start')
  })

  it('find the command after options and their values', async () => {
    expect(await after('--bootstrap', 'produce', '-y', 'topic')).toContain('create')
    expect(await after('topic', '--timeout', '5s')).toContain('create')
  })

  it('list the choices of an option', async () => {
    expect(await after('topic', 'list', '-o')).toEqual(['table', 'json', 'jsonl', 'yaml'])
    expect(await after('produce', '--acks')).toEqual(['all', 'leader', 'none'])
    expect(await after('produce', '--file')).toEqual([])
  })

  it('list the shells for `completion`', async () => {
    expect(await after('completion')).toEqual(expect.arrayContaining(['bash', 'zsh', 'fish']))
  })

  it('omit topics without an error when no node responds', async () => {
    expect(await after('consume')).toContain('--offset')
  })
})
