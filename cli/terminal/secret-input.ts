/** Passwords and tokens as people hand them over: in files, by a pipe, or typed where nobody sees them. Never as an argument. */
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline/promises'
import { Writable } from 'node:stream'
import { TidemarkError } from '../../protocol/errors.ts'
import { printable } from '../../protocol/printable.ts'
import { decodeSecret } from '../../protocol/text-files.ts'

const LENGTH_MAX = 4096

/** The only line of a file. `option` names the file in errors, which say nothing of what is in it. Throws `USAGE`. */
export function readSecretFile(option: string, path: string): string {
  let bytes: Buffer
  try {
    bytes = readFileSync(path)
  } catch (error) {
    throw new TidemarkError('USAGE', `${option}: ${path} cannot be read: ${(error as Error).message}`, { cause: error })
  }
  return secretIn(bytes, `${option}: ${path}`)
}

/** The only line of standard input. Throws `USAGE`. */
export async function readSecretStdin(option: string): Promise<string> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    chunks.push(chunk)
    bytes += chunk.length
    if (bytes > 4 * LENGTH_MAX) break
  }
  return secretIn(Buffer.concat(chunks), `${option}: standard input`)
}

function secretIn(bytes: Buffer, name: string): string {
  if (bytes.length > 4 * LENGTH_MAX) throw new TidemarkError('USAGE', `${name} is too long for a password or a token`)
  return decodeSecret(bytes, name, 'USAGE')
}

/** Asks on the terminal and shows nothing of the answer. Throws `USAGE` with `otherwise` when nobody can be asked, and `CANCELLED`. */
export async function askSecret(question: string, otherwise: string): Promise<string> {
  if (!process.stdin.isTTY) throw new TidemarkError('USAGE', otherwise)
  const nowhere = new Writable({ write: (_chunk, _encoding, done) => done() })
  const terminal = createInterface({ input: process.stdin, output: nowhere, terminal: true, historySize: 0 })
  // Only now does the terminal show nothing of what is typed.
  process.stderr.write(printable(question))
  try {
    // Ctrl-C and Ctrl-D close the terminal. The question would never be answered.
    const gone = new Promise<undefined>((resolve) => void terminal.once('close', () => resolve(undefined)))
    const answer = await Promise.race([terminal.question(''), gone])
    if (answer === undefined) throw new TidemarkError('CANCELLED', 'nothing was typed')
    return answer
  } finally {
    terminal.close()
    process.stderr.write('\n')
  }
}
