/** `tidemark token …`: secrets with which programs log in. */
import type { Command } from 'commander'
import { durationOf } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printOne, printRows, write } from '../terminal/output.ts'

interface CreateFlags {
  readonly name?: string
  readonly expires?: string
}

export function addToken(program: Command): void {
  const token = program.command('token').description('tokens with which programs log in')
  token
    .command('create <user>')
    .description('make a token for a user, and print it this one time')
    .option('--name <name>', 'what it is for; default: the time')
    .option('--expires <duration>', 'how long it counts, such as 90d; default: for ever')
    .action((user: string, flags: CreateFlags, command: Command) => create(user, flags, command.optsWithGlobals()))
  token
    .command('list [user]')
    .description('tokens by name; the secrets are not kept')
    .action((user: string | undefined, _flags: object, command: Command) => list(user, command.optsWithGlobals()))
  token
    .command('delete <user> <name>')
    .description('delete a token; who has logged in with it is out')
    .action((user: string, name: string, _flags: object, command: Command) => remove(user, name, command.optsWithGlobals()))
}

function create(user: string, { name = new Date().toISOString(), expires }: CreateFlags, options: GlobalOptions): Promise<void> {
  const expiresMs = expires === undefined ? undefined : Date.now() + durationOf(expires, '--expires')
  return withClient(options, async ({ admin }) => {
    const token = await admin.users.createToken(user, name, expiresMs === undefined ? {} : { expires: expiresMs })
    if (options.output === 'table') await write(`${token}\n`)
    else await printOne({ user, name, token, expiresMs }, options.output)
    note(`token ${name} of ${user}${expiresMs === undefined ? '' : `, until ${timeOf(expiresMs)}`}; nobody can print it again`)
  })
}

function list(wanted: string | undefined, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const users = (await admin.users.list()).filter(({ user }) => wanted === undefined || user === wanted)
    const isTable = options.output === 'table'
    await printRows(
      users.flatMap(({ user, tokens }) =>
        tokens.map(({ name, createdMs, expiresMs }) =>
          isTable
            ? { user, name, created: timeOf(createdMs), expires: expiresMs === undefined ? 'never' : timeOf(expiresMs) }
            : { user, name, createdMs, expiresMs: expiresMs ?? null },
        ),
      ),
      options.output,
    )
  })
}

function remove(user: string, name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    await admin.users.deleteToken(user, name)
    note(`token ${name} of ${user} deleted`)
  })
}

function timeOf(ms: number): string {
  return new Date(ms).toISOString()
}
