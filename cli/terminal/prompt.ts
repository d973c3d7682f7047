/** The confirmation prompt for destructive commands. */
import { createInterface } from 'node:readline/promises'
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/text/printable.ts'
import type { GlobalOptions } from '../connection/connect.ts'
import { note } from './output.ts'

/**
 * Resolves if the user confirms or passed `--yes`. Throws `CANCELLED` if the user declines, and `USAGE` if standard input is not a
 * terminal.
 */
export async function confirm(action: string, options: GlobalOptions): Promise<void> {
  if (options.yes) return
  if (!process.stdin.isTTY) throw new TidemarkError('USAGE', `${action}: pass --yes to confirm, because standard input is not a terminal`)
  const terminal = createInterface({ input: process.stdin, output: process.stderr })
  try {
    // Ctrl-C and Ctrl-D close the interface without settling `question`.
    const closed = new Promise<string>((resolve) => void terminal.once('close', () => resolve('')))
    const answer = await Promise.race([terminal.question(`${printable(action)}? [y/N] `), closed])
    if (!/^y(es)?$/i.test(answer.trim())) {
      note('nothing was changed')
      throw new TidemarkError('CANCELLED', 'not confirmed')
    }
  } finally {
    terminal.close()
  }
}
