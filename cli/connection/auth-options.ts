/** The global authentication options and their precedence rules. */
import { resolve } from 'node:path'
import { type Command, Option } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { promptSecret } from '../terminal/prompt.ts'
import { readSecretFile } from '../terminal/secret-input.ts'

/**
 * The values of `--user`, `--password-file` and `--token-file`. Saved contexts store them too. They contain only a user name and file
 * paths, never secrets.
 */
export interface AuthFlags {
  readonly user?: string | undefined
  readonly passwordFile?: string | undefined
  readonly tokenFile?: string | undefined
}

type Credentials = { readonly user: string; readonly password: string } | { readonly token: string }

const FLAGS = ['user', 'passwordFile', 'tokenFile'] as const

export function addAuthOptions(program: Command): Command {
  return program
    .addOption(new Option('--user <name>', 'authenticate as this user; prompts for the password if none is provided').env('TIDEMARK_USER'))
    .addOption(
      new Option('--password-file <file>', "file that contains the user's password (or set TIDEMARK_PASSWORD)").env(
        'TIDEMARK_PASSWORD_FILE',
      ),
    )
    .addOption(
      new Option('--token-file <file>', 'authenticate with the token in this file (or set TIDEMARK_TOKEN)').env('TIDEMARK_TOKEN_FILE'),
    )
}

/** Returns the authentication options that were given on the command line, with absolute paths. Environment variables are ignored. */
export function explicitAuthFlags(program: Command): AuthFlags | undefined {
  const fromCli = authFlagsFrom(program, 'cli')
  validateAuthFlags(fromCli)
  if (fromCli === undefined) return undefined
  const { user, passwordFile, tokenFile } = fromCli
  return {
    ...(user !== undefined && { user }),
    ...(passwordFile !== undefined && { passwordFile: resolve(passwordFile) }),
    ...(tokenFile !== undefined && { tokenFile: resolve(tokenFile) }),
  }
}

/**
 * Selects the credentials. Precedence: command line, environment, current context. Sources are not merged, so that a password is not sent
 * to the wrong cluster or for the wrong user. The one exception is `--user` without `--password-file`, which can use the password from the
 * environment.
 */
export function selectCredentials(program: Command, fromContext: AuthFlags | undefined): void {
  const fromCli = authFlagsFrom(program, 'cli')
  const provided = authFlagsFrom(program, 'env')
  let chosen = fromCli ?? provided ?? (process.env.TIDEMARK_TOKEN ? undefined : fromContext)
  if (fromCli?.user !== undefined && fromCli.passwordFile === undefined && isEnvironmentUser(fromCli.user))
    chosen = { ...fromCli, passwordFile: provided?.passwordFile }
  validateAuthFlags(chosen)
  for (const name of FLAGS) program.setOptionValueWithSource(name, chosen?.[name], 'config')
}

/** Whether a password in the environment applies to this user. */
function isEnvironmentUser(user: string): boolean {
  return (process.env.TIDEMARK_USER || user) === user
}

function authFlagsFrom(program: Command, source: 'cli' | 'env'): AuthFlags | undefined {
  const flags = program.opts<AuthFlags>()
  const provided = FLAGS.filter((name) => program.getOptionValueSource(name) === source && flags[name] !== '')
  return provided.length === 0 ? undefined : Object.fromEntries(provided.map((name) => [name, flags[name]]))
}

function validateAuthFlags({ user, passwordFile, tokenFile }: AuthFlags = {}): void {
  if (tokenFile !== undefined && (user !== undefined || passwordFile !== undefined))
    throw new TidemarkError('USAGE', '--token-file cannot be combined with --user or --password-file')
  if (passwordFile !== undefined && user === undefined)
    throw new TidemarkError('USAGE', '--password-file is the password to authenticate with, so it requires --user')
}

/** Caches prompted passwords, so that a command that connects several times prompts only once. */
const promptedPasswords = new Map<string, string>()

/** Returns the `auth` option for `connect`, or undefined for anonymous access. Throws `USAGE` if a file is unreadable. */
export async function readCredentials({ user, passwordFile, tokenFile }: AuthFlags, mayPrompt: boolean): Promise<Credentials | undefined> {
  if (tokenFile !== undefined) return { token: readSecretFile('--token-file', tokenFile) }
  if (user === undefined) {
    const { TIDEMARK_TOKEN: token = '' } = process.env
    return token === '' ? undefined : { token }
  }
  if (passwordFile !== undefined) return { user, password: readSecretFile('--password-file', passwordFile) }
  const fromEnvironment = isEnvironmentUser(user) ? process.env.TIDEMARK_PASSWORD : undefined
  const known = fromEnvironment || promptedPasswords.get(user)
  if (known !== undefined) return { user, password: known }
  const missing = `no password for user ${user}: pass --password-file or set TIDEMARK_PASSWORD`
  if (!mayPrompt) throw new TidemarkError('USAGE', missing)
  const password = await promptSecret(`password for ${user}:`, missing)
  promptedPasswords.set(user, password)
  return { user, password }
}
