/** `tidemark user …`: who may log in. */
import type { Command } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { askSecret, readSecretFile, readSecretStdin } from '../terminal/secret-input.ts'

interface PasswordFlags {
  readonly passwordStdin?: boolean
  readonly newPasswordFile?: string
}

export function addUser(program: Command): void {
  // Before `context` looks who logs in, as it does for every command.
  program.hook('preAction', (_program, command) => takeNewPassword(program, command))
  const user = program.command('user').description('users who log in with a password')
  const withPassword = (command: Command): Command =>
    command
      .option('--password-stdin', 'take the new password from standard input')
      .option('--new-password-file <file>', 'take it from a file, as --password-file does without --user; without any it is asked for')
  withPassword(user.command('create <name>').description('let a user log in, who may do nothing until `tidemark acl grant`')).action(
    (name: string, flags: PasswordFlags, command: Command) => create(name, flags, command.optsWithGlobals()),
  )
  withPassword(user.command('passwd <name>').description('change a password; who has logged in with the old one is out')).action(
    (name: string, flags: PasswordFlags, command: Command) => change(name, flags, command.optsWithGlobals()),
  )
  user
    .command('list')
    .description('all users, with the number of their tokens and rules')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  user
    .command('delete <names...>')
    .description('delete users with their passwords, tokens and rules')
    .action((names: readonly string[], _flags: object, command: Command) => remove(names, command.optsWithGlobals()))
}

/** `--password-file` is there for all commands, to log in with. Typed without a user it would be of no use for that, so it means the new one. */
function takeNewPassword(program: Command, command: Command): void {
  const isTyped = (name: string): boolean => program.getOptionValueSource(name) === 'cli'
  const takesPassword = command.options.some(({ long }) => long === '--new-password-file')
  if (!takesPassword || !isTyped('passwordFile') || isTyped('user')) return
  if (command.getOptionValue('newPasswordFile') !== undefined) return
  command.setOptionValueWithSource('newPasswordFile', program.getOptionValue('passwordFile'), 'cli')
  program.setOptionValueWithSource('passwordFile', undefined, 'default')
}

async function create(name: string, flags: PasswordFlags, options: GlobalOptions): Promise<void> {
  const password = await newPassword(name, flags)
  await withClient(options, async ({ admin }) => {
    const known = (await admin.users.list()).find(({ user }) => user === name)
    if (known !== undefined && known.passwords.length > 0)
      throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', `${name} has a password already: \`tidemark user passwd ${name}\` changes it`)
    await admin.users.setPassword(name, password)
    note(`${name} can log in`)
  })
}

async function change(name: string, flags: PasswordFlags, options: GlobalOptions): Promise<void> {
  const password = await newPassword(name, flags)
  await withClient(options, async ({ admin }) => {
    if (!(await admin.users.list()).some(({ user }) => user === name))
      throw new TidemarkError('UNKNOWN_USER', `there is no user ${JSON.stringify(name)}`)
    await admin.users.setPassword(name, password)
    note(`${name} has a new password`)
  })
}

async function newPassword(name: string, { passwordStdin, newPasswordFile }: PasswordFlags): Promise<string> {
  if (passwordStdin && newPasswordFile !== undefined) throw new TidemarkError('USAGE', 'either --password-stdin or --new-password-file')
  if (passwordStdin) return readSecretStdin('--password-stdin')
  if (newPasswordFile !== undefined) return readSecretFile('--new-password-file', newPasswordFile)
  if (process.env.TIDEMARK_NEW_PASSWORD) return process.env.TIDEMARK_NEW_PASSWORD
  const missing = `there is no new password for ${name}: say --password-stdin or --new-password-file, or set TIDEMARK_NEW_PASSWORD`
  const password = await askSecret(`new password of ${name}: `, missing)
  if (password === '') throw new TidemarkError('USAGE', 'the password is empty')
  if ((await askSecret('the same again: ', missing)) !== password) throw new TidemarkError('USAGE', 'those were two different passwords')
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
            rules: ruleCount,
          }))
        : users.map((one) => ({ ...one })),
      options.output,
    )
  })
}

async function remove(names: readonly string[], options: GlobalOptions): Promise<void> {
  await confirm(`Delete ${names.join(', ')} with all tokens and rules`, options)
  await withClient(options, async ({ admin }) => {
    for (const name of names) {
      await admin.users.delete(name)
      note(`${name} deleted`)
    }
  })
}
