/** `tidemark token …`: manages API tokens. */
import type { Command } from 'commander'
import { durationOf } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printOne, printRows, write } from '../terminal/output.ts'

interface CreateFlags {
  readonly name?: string
  readonly expires?: string
}

export function addToken(program: Command): void {
  const token = program.command('token').description('manage API tokens')
  token
    .command('create <user>')
    .description('create a token for a user; the secret is printed only once')
    .option('--name <name>', 'name of the token (default: the creation time)')
    .option('--expires <duration>', 'lifetime, such as 90d (default: no expiry)')
    .action((user: string, flags: CreateFlags, command: Command) => create(user, flags, command.optsWithGlobals()))
  token
    .command('list [user]')
    .description('list tokens; their secrets are not stored and cannot be shown')
    .action((user: string | undefined, _flags: object, command: Command) => list(user, command.optsWithGlobals()))
  token
    .command('delete <user> <name>')
    .description('revoke a token; clients that use it lose access')
    .action((user: string, name: string, _flags: object, command: Command) => remove(user, name, command.optsWithGlobals()))
}

function create(user: string, { name = new Date().toISOString(), expires }: CreateFlags, options: GlobalOptions): Promise<void> {
  const expiresMs = expires === undefined ? undefined : Date.now() + durationOf(expires, '--expires')
  return withClient(options, async ({ admin }) => {
    const token = await admin.users.createToken(user, name, expiresMs === undefined ? {} : { expires: expiresMs })
    if (options.output === 'table') await write(`${token}\n`)
    else await printOne({ user, name, token, expiresMs }, options.output)
    note(
      `created token ${name} for ${user}${expiresMs === undefined ? '' : `, valid until ${timeOf(expiresMs)}`}; it cannot be shown again`,
    )
  })
}

function list(userFilter: string | undefined, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const users = (await admin.users.list()).filter(({ user }) => userFilter === undefined || user === userFilter)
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
