/** Reads passwords and tokens from a file, a pipe or a hidden prompt. Secrets are never accepted as arguments. */
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline/promises'
import { Writable } from 'node:stream'
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/text/printable.ts'
import { decodeSecret } from '../../protocol/text/text-files.ts'

const LENGTH_MAX = 4096

/**
 * Reads a one-line secret from a file. Throws `USAGE` if the file is unreadable or invalid. The error names `option` but does not reveal
 * the content.
 */
export function readSecretFile(option: string, path: string): string {
  let bytes: Buffer
  try {
    bytes = readFileSync(path)
  } catch (error) {
    throw new TidemarkError('USAGE', `${option}: ${path} cannot be read: ${(error as Error).message}`, { cause: error })
  }
  return parseSecret(bytes, `${option}: ${path}`)
}

/** Reads a one-line secret from standard input. Throws `USAGE` if the input is not a valid secret. */
export async function readSecretStdin(option: string): Promise<string> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    chunks.push(chunk)
    bytes += chunk.length
    if (bytes > 4 * LENGTH_MAX) break
  }
  return parseSecret(Buffer.concat(chunks), `${option}: standard input`)
}

function parseSecret(bytes: Buffer, name: string): string {
  if (bytes.length > 4 * LENGTH_MAX) throw new TidemarkError('USAGE', `${name} is too long for a password or a token`)
  return decodeSecret(bytes, name, 'USAGE')
}

/**
 * Prompts without echo. Throws `USAGE` with `noTerminalMessage` if standard input is not a terminal, and `CANCELLED` on Ctrl-C or Ctrl-D.
 */
export async function promptSecret(question: string, noTerminalMessage: string): Promise<string> {
  if (!process.stdin.isTTY) throw new TidemarkError('USAGE', noTerminalMessage)
  const discard = new Writable({ write: (_chunk, _encoding, done) => done() })
  const terminal = createInterface({ input: process.stdin, output: discard, terminal: true, historySize: 0 })
  // Print the prompt only after echo has been disabled.
  process.stderr.write(printable(question))
  try {
    // Ctrl-C and Ctrl-D close the interface without settling `question`.
    const closed = new Promise<undefined>((resolve) => void terminal.once('close', () => resolve(undefined)))
    const answer = await Promise.race([terminal.question(''), closed])
    if (answer === undefined) throw new TidemarkError('CANCELLED', 'the prompt was cancelled')
    return answer
  } finally {
    terminal.close()
    process.stderr.write('\n')
  }
}
