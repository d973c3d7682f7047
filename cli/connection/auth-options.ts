/** Logging in on the command line: the options that all commands have, and what they mean together. */
import { resolve } from 'node:path'
import { type Command, Option } from 'commander'
import { TidemarkError } from '../../protocol/errors.ts'
import { askSecret, readSecretFile } from '../terminal/secret-input.ts'

/** As commander names the options, and as contexts keep them: secrets stay in their files. */
export interface LoginFlags {
  readonly user?: string | undefined
  readonly passwordFile?: string | undefined
  readonly tokenFile?: string | undefined
}

type Credentials = { readonly user: string; readonly password: string } | { readonly token: string }

const FLAGS = ['user', 'passwordFile', 'tokenFile'] as const

export function addLoginOptions(program: Command): Command {
  return program
    .addOption(new Option('--user <name>', 'log in as this user; without a file, the password is asked for').env('TIDEMARK_USER'))
    .addOption(new Option('--password-file <file>', 'the password of that user (or TIDEMARK_PASSWORD)').env('TIDEMARK_PASSWORD_FILE'))
    .addOption(new Option('--token-file <file>', 'log in with the token in this file (or TIDEMARK_TOKEN)').env('TIDEMARK_TOKEN_FILE'))
}

/** What was typed, without what the environment says. */
export function typedLogin(program: Command): LoginFlags | undefined {
  const typed = loginFrom(program, 'cli')
  checkLogin(typed)
  if (typed === undefined) return undefined
  const { user, passwordFile, tokenFile } = typed
  return {
    ...(user !== undefined && { user }),
    ...(passwordFile !== undefined && { passwordFile: resolve(passwordFile) }),
    ...(tokenFile !== undefined && { tokenFile: resolve(tokenFile) }),
  }
}

/**
 * What was typed beats the environment, and that beats what the context in use has. They are not mixed: a password must not go to another
 * cluster, nor be taken for that of another user. Only a typed user without a file gets the one of the environment.
 */
export function chooseLogin(program: Command, ofContext: LoginFlags | undefined): void {
  const typed = loginFrom(program, 'cli')
  const given = loginFrom(program, 'env')
  let chosen = typed ?? given ?? (process.env.TIDEMARK_TOKEN ? undefined : ofContext)
  if (typed?.user !== undefined && typed.passwordFile === undefined && isOfEnvironment(typed.user))
    chosen = { ...typed, passwordFile: given?.passwordFile }
  checkLogin(chosen)
  for (const name of FLAGS) program.setOptionValueWithSource(name, chosen?.[name], 'config')
}

/** Whether the password that the environment may have is of this user. */
function isOfEnvironment(user: string): boolean {
  return (process.env.TIDEMARK_USER || user) === user
}

function loginFrom(program: Command, source: 'cli' | 'env'): LoginFlags | undefined {
  const flags = program.opts<LoginFlags>()
  const given = FLAGS.filter((name) => program.getOptionValueSource(name) === source && flags[name] !== '')
  return given.length === 0 ? undefined : Object.fromEntries(given.map((name) => [name, flags[name]]))
}

function checkLogin({ user, passwordFile, tokenFile }: LoginFlags = {}): void {
  if (tokenFile !== undefined && (user !== undefined || passwordFile !== undefined))
    throw new TidemarkError('USAGE', 'either --user with a password, or --token-file')
  if (passwordFile !== undefined && user === undefined)
    throw new TidemarkError('USAGE', '--password-file has the password that you log in with: say whose it is with --user')
}

/** Asked for once, however often the command connects. */
const typedPasswords = new Map<string, string>()

/** The option of `connect`. Undefined: without logging in. Throws `USAGE` for a file that cannot be read. `mayAsk`: for the password. */
export async function readLogin({ user, passwordFile, tokenFile }: LoginFlags, mayAsk: boolean): Promise<Credentials | undefined> {
  if (tokenFile !== undefined) return { token: readSecretFile('--token-file', tokenFile) }
  if (user === undefined) {
    const { TIDEMARK_TOKEN: token = '' } = process.env
    return token === '' ? undefined : { token }
  }
  if (passwordFile !== undefined) return { user, password: readSecretFile('--password-file', passwordFile) }
  const fromEnvironment = isOfEnvironment(user) ? process.env.TIDEMARK_PASSWORD : undefined
  const known = fromEnvironment || typedPasswords.get(user)
  if (known !== undefined) return { user, password: known }
  const missing = `there is no password for ${user}: name its file with --password-file, or set TIDEMARK_PASSWORD`
  if (!mayAsk) throw new TidemarkError('USAGE', missing)
  const password = await askSecret(`password of ${user}: `, missing)
  typedPasswords.set(user, password)
  return { user, password }
}
