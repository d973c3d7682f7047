/** Builds the `tidemark` invocation used in commands that the CLI suggests to the user. */
import { existsSync } from 'node:fs'
import { dirname, isAbsolute, join, relative, sep } from 'node:path'
import { fileURLToPath } from 'node:url'
import { BOOTSTRAP_DEFAULT } from './connection/connect.ts'
import { currentAddresses } from './connection/contexts.ts'

/**
 * The path of the CLI's entry point, for starting nodes as child processes. It is resolved in this top-level file because the build
 * flattens the subfolders of `cli/` into one directory.
 */
export const PROGRAM = fileURLToPath(new URL('./tidemark.mjs', import.meta.url))

/**
 * Returns the command prefix for reaching the cluster at `addresses`. Includes `--bootstrap` unless that cluster is the default even in
 * another terminal, which may have different environment variables.
 */
export function commandFor(addresses: string): string {
  const isDefault = process.env.TIDEMARK_BOOTSTRAP === undefined && addresses === (currentAddresses() ?? BOOTSTRAP_DEFAULT)
  return isDefault ? commandName() : `${commandName()} --bootstrap ${addresses}`
}

/** The relative path of the launcher script when running from a clone; otherwise the name of the installed command. */
export function commandName(): string {
  const root = dirname(dirname(fileURLToPath(import.meta.url)))
  if (existsSync(join(root, 'scripts/run.mjs'))) {
    const launcher = relative(process.cwd(), join(root, 'tidemark'))
    return launcher.startsWith('.') || isAbsolute(launcher) ? launcher : `.${sep}${launcher}`
  }
  return process.env.npm_command === 'exec' ? 'npx tidemark' : 'tidemark'
}
