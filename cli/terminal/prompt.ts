/** Asks the user before something is destroyed. */
import { createInterface } from 'node:readline/promises'
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/printable.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { note } from './output.ts'

/** Returns when the user has said yes, here or with `--yes`. Throws `CANCELLED` after a no, and `USAGE` when nobody can be asked. */
export async function confirm(what: string, options: GlobalOptions): Promise<void> {
  if (options.yes) return
  if (!process.stdin.isTTY) throw new TidemarkError('USAGE', `${what}: say --yes when nobody can be asked`)
  const terminal = createInterface({ input: process.stdin, output: process.stderr })
  try {
    // Ctrl-C and Ctrl-D close the terminal. The question would never be answered.
    const gone = new Promise<string>((resolve) => void terminal.once('close', () => resolve('')))
    const answer = await Promise.race([terminal.question(`${printable(what)}? [y/N] `), gone])
    if (!/^y(es)?$/i.test(answer.trim())) {
      note('nothing was changed')
      throw new TidemarkError('CANCELLED', 'the answer was no')
    }
  } finally {
    terminal.close()
  }
}
