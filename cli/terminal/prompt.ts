/** Prompts on the terminal. Their libraries are loaded only when a command prompts. */
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/text/printable.ts'
import { note } from './output.ts'

/** Standard output may be a pipe. An answer that was typed ahead, as by a script, counts. */
const TERMINAL = { output: process.stderr, keepKeypressBuffer: true }

/**
 * Resolves if the user confirms or passed `--yes`. Throws `CANCELLED` if the user declines, and `USAGE` if standard input is not a
 * terminal.
 */
export async function confirm(action: string, options: { readonly yes?: boolean | undefined }): Promise<void> {
  if (options.yes) return
  if (!process.stdin.isTTY) throw new TidemarkError('USAGE', `${action}: pass --yes to confirm, because standard input is not a terminal`)
  const { default: ask } = await import('@inquirer/confirm')
  if (await ask({ message: `${printable(action)}?`, default: false }, TERMINAL).catch(ignoreExit)) return
  note('nothing was changed')
  throw new TidemarkError('CANCELLED', 'not confirmed')
}

/**
 * Prompts without echo. Throws `USAGE` with `noTerminalMessage` if standard input is not a terminal, and `CANCELLED` on Ctrl-C or Ctrl-D.
 */
export async function promptSecret(question: string, noTerminalMessage: string): Promise<string> {
  if (!process.stdin.isTTY) throw new TidemarkError('USAGE', noTerminalMessage)
  const { default: ask } = await import('@inquirer/password')
  const answer = await ask({ message: printable(question), toggleMask: false }, TERMINAL).catch(ignoreExit)
  if (answer === undefined) throw new TidemarkError('CANCELLED', 'the prompt was cancelled')
  return answer
}

/** Ctrl-C and Ctrl-D end a prompt without an answer. */
function ignoreExit(error: Error): undefined {
  if (error.name !== 'ExitPromptError') throw error
}
