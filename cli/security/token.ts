/** `tidemark token …`: manages API tokens and access keys. */
import type { Command } from 'commander'
import { durationOf } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printOne, printRows, write } from '../terminal/output.ts'

interface CreateFlags {
  readonly name?: string
  readonly expires?: string
  readonly sqs?: boolean
}

export function addToken(program: Command): void {
  const token = program.command('token').description('manage API tokens and access keys')
  token
    .command('create <user>')
    .description('create a token for a user; the secret is printed only once')
    .option('--name <name>', 'name of the token (default: the creation time)')
    .option('--expires <duration>', 'lifetime, such as 90d (default: no expiry)')
    .option('--sqs', 'create an access key for SQS clients instead of a bearer token')
    .action((user: string, flags: CreateFlags, command: Command) => create(user, flags, command.optsWithGlobals()))
  token
    .command('list [user]')
    .description('list tokens and access keys; their secrets are not stored and cannot be shown')
    .action((user: string | undefined, _flags: object, command: Command) => list(user, command.optsWithGlobals()))
  token
    .command('delete <user> <name>')
    .description('revoke a token or an access key; clients that use it lose access')
    .action((user: string, name: string, _flags: object, command: Command) => remove(user, name, command.optsWithGlobals()))
}

function create(user: string, { name = new Date().toISOString(), expires, sqs }: CreateFlags, options: GlobalOptions): Promise<void> {
  const expiresMs = expires === undefined ? undefined : Date.now() + durationOf(expires, '--expires')
  return withClient(options, async ({ admin }) => {
    const lifetime = expiresMs === undefined ? {} : { expires: expiresMs }
    const created = sqs
      ? await admin.users.createAccessKey(user, { name, ...lifetime })
      : { token: await admin.users.createToken(user, name, lifetime) }
    if (options.output !== 'table') await printOne({ user, name, ...created, expiresMs }, options.output)
    else if ('token' in created) await write(`${created.token}\n`)
    else await write(`AWS_ACCESS_KEY_ID=${created.accessKeyId}\nAWS_SECRET_ACCESS_KEY=${created.secretAccessKey}\n`)
    note(
      `created ${sqs ? 'access key' : 'token'} ${name} for ${user}${expiresMs === undefined ? '' : `, valid until ${timeOf(expiresMs)}`}; it cannot be shown again`,
    )
  })
}

function list(userFilter: string | undefined, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const users = (await admin.users.list()).filter(({ user }) => userFilter === undefined || user === userFilter)
    const isTable = options.output === 'table'
    await printRows(
      users.flatMap(({ user, tokens }) =>
        tokens.map(({ name, createdMs, expiresMs, isAccessKey = false }) =>
          isTable
            ? {
                user,
                name,
                created: timeOf(createdMs),
                expires: expiresMs === undefined ? 'never' : timeOf(expiresMs),
                type: isAccessKey ? 'access key' : 'bearer',
              }
            : { user, name, createdMs, expiresMs: expiresMs ?? null, isAccessKey },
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
