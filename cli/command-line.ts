/** Builds the `tidemark` invocation used in commands that the CLI suggests to the user. */
import { existsSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { BOOTSTRAP_DEFAULT } from './connection/connect.ts'
import { currentAddresses } from './connection/contexts.ts'

/** The entry point, for starting child nodes. Resolved here because the build puts all of `cli/` into one directory. */
export const PROGRAM = fileURLToPath(new URL('./tidemark.mjs', import.meta.url))

/** Adds `--bootstrap` if the command would otherwise connect to a different cluster, or might do so in another terminal. */
export function commandFor(addresses: string): string {
  const isDefault = process.env.TIDEMARK_BOOTSTRAP === undefined && addresses === (currentAddresses() ?? BOOTSTRAP_DEFAULT)
  return isDefault ? commandName() : `${commandName()} --bootstrap ${addresses}`
}

/** The relative path of the launcher script when running from a clone; otherwise the name of the installed command. */
export function commandName(): string {
  const root = dirname(dirname(fileURLToPath(import.meta.url)))
  if (existsSync(join(root, 'scripts/run.mjs'))) {
    const launcher = relative(process.cwd(), join(root, 'tidemark'))
    return launcher.startsWith('.') ? launcher : `./${launcher}`
  }
  return process.env.npm_command === 'exec' ? 'npx tidemark' : 'tidemark'
}
