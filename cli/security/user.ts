/** `tidemark user …`: manages users and their passwords. */
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'
import { confirmPreviewed, isPrompted } from '../terminal/previewed.ts'
import { confirm, promptSecret } from '../terminal/prompt.ts'
import { readSecretFile, readSecretStdin } from '../terminal/secret-input.ts'

interface PasswordFlags {
  readonly passwordStdin?: boolean
  readonly newPasswordFile?: string
}

export function addUser(program: Command): void {
  // This hook must run before the one that `tidemark context` registers, which resolves the credentials of every command.
  program.hook('preAction', (_program, command) => takeNewPassword(program, command))
  const user = program.command('user').description('manage users and passwords')
  const withPassword = (command: Command): Command =>
    command
      .option('--password-stdin', 'read the new password from standard input')
      .option(
        '--new-password-file <file>',
        'read the new password from a file (as does --password-file without --user); default: TIDEMARK_NEW_PASSWORD, or a prompt',
      )
  withPassword(
    user.command('create <name>').description('create a user with a password; grant it permissions with `tidemark acl grant`'),
  ).action((name: string, flags: PasswordFlags, command: Command) => create(name, flags, command.optsWithGlobals()))
  withPassword(user.command('passwd <name>').description('change a password and end the sessions that use the old one')).action(
    (name: string, flags: PasswordFlags, command: Command) => change(name, flags, command.optsWithGlobals()),
  )
  user
    .command('list')
    .description('list users with their number of tokens and ACLs')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  user
    .command('delete <names...>')
    .description('delete users with their passwords, tokens, ACLs and quotas')
    .action((names: readonly string[], _flags: object, command: Command) => remove(names, command.optsWithGlobals()))
}

/**
 * Treats the global `--password-file` as `--new-password-file` if it is given without `--user`, because it cannot be meant for
 * authentication then.
 */
function takeNewPassword(program: Command, command: Command): void {
  const isOnCommandLine = (name: string): boolean => program.getOptionValueSource(name) === 'cli'
  const takesPassword = command.options.some(({ long }) => long === '--new-password-file')
  if (!takesPassword || !isOnCommandLine('passwordFile') || isOnCommandLine('user')) return
  if (command.getOptionValue('newPasswordFile') !== undefined) return
  command.setOptionValueWithSource('newPasswordFile', program.getOptionValue('passwordFile'), 'cli')
  program.setOptionValueWithSource('passwordFile', undefined, 'default')
}

async function create(name: string, flags: PasswordFlags, options: GlobalOptions): Promise<void> {
  const password = await newPassword(name, flags)
  await withClient(options, async ({ admin }) => {
    await admin.users.setPassword(name, password, { ifAbsent: true })
    note(`user ${name} created`)
  })
}

async function change(name: string, flags: PasswordFlags, options: GlobalOptions): Promise<void> {
  const password = await newPassword(name, flags)
  await withClient(options, async ({ admin }) => {
    if (!(await admin.users.list()).some(({ user }) => user === name))
      throw new TidemarkError('UNKNOWN_USER', `user ${JSON.stringify(name)} does not exist`)
    await admin.users.setPassword(name, password)
    note(`password of ${name} changed`)
  })
}

async function newPassword(name: string, { passwordStdin, newPasswordFile }: PasswordFlags): Promise<string> {
  if (passwordStdin && newPasswordFile !== undefined)
    throw new TidemarkError('USAGE', '--password-stdin and --new-password-file cannot be combined')
  if (passwordStdin) return readSecretStdin('--password-stdin')
  if (newPasswordFile !== undefined) return readSecretFile('--new-password-file', newPasswordFile)
  if (process.env.TIDEMARK_NEW_PASSWORD) return process.env.TIDEMARK_NEW_PASSWORD
  const missing = `no new password specified for ${name}: pass --password-stdin or --new-password-file, or set TIDEMARK_NEW_PASSWORD`
  const password = await promptSecret(`new password for ${name}:`, missing)
  if (password === '') throw new TidemarkError('USAGE', 'the password is empty')
  if ((await promptSecret('repeat the password:', missing)) !== password) throw new TidemarkError('USAGE', 'the passwords do not match')
  return password
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const users = await admin.users.list()
    await printRows(
      options.output === 'table'
        ? users.map(({ user, passwords, tokens, ruleCount }) => ({
            user,
            password: passwords.length > 0,
            tokens: tokens.length,
            acls: ruleCount,
          }))
        : users.map((one) => ({ ...one })),
      options.output,
    )
  })
}

async function remove(names: readonly string[], options: GlobalOptions): Promise<void> {
  if (!isPrompted(options)) await confirm(`Delete ${names.join(', ')} with all tokens and ACLs`, options)
  await withClient(options, async ({ admin }) => {
    for (const name of names) {
      if (isPrompted(options)) await confirmPreviewed(`Delete ${name}`, await admin.previews.deleteUser(name), options)
      else await admin.users.delete(name)
      note(`${name} deleted`)
    }
  })
}
