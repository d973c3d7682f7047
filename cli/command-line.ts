/** How to type the commands that this program suggests. */
import { existsSync } from 'node:fs'
import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { BOOTSTRAP_DEFAULT } from './connection/connect.ts'
import { currentAddresses } from './connection/contexts.ts'

/** The entry point, for starting child nodes. Resolved here because the build puts all of `cli/` into one directory. */
export const PROGRAM = fileURLToPath(new URL('./tidemark.mjs', import.meta.url))

/** Includes the addresses of the cluster when a command without them would reach another one, or might in another terminal. */
export function commandFor(addresses: string): string {
  const isUsual = process.env.TIDEMARK_BOOTSTRAP === undefined && addresses === (currentAddresses() ?? BOOTSTRAP_DEFAULT)
  return isUsual ? commandName() : `${commandName()} --bootstrap ${addresses}`
}

/** The launcher of a clone, if there is one in this directory. Otherwise the installed command. */
export function commandName(): string {
  const root = dirname(dirname(fileURLToPath(import.meta.url)))
  if (existsSync(join(root, 'scripts/run.mjs'))) {
    const launcher = relative(process.cwd(), join(root, 'tidemark'))
    return launcher.startsWith('.') ? launcher : `./${launcher}`
  }
  return process.env.npm_command === 'exec' ? 'npx tidemark' : 'tidemark'
}
