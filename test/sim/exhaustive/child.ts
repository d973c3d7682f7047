/** Runs a script of this directory in a child process. The script prints its result as JSON on the last line. */
import { spawn } from 'node:child_process'
import { fileURLToPath } from 'node:url'

/**
 * V8 flags for the child process. A search allocates many short-lived states, so a large young generation and single-threaded garbage
 * collection save a quarter of its CPU time.
 */
const V8_FLAGS = ['--min-semi-space-size=64', '--max-semi-space-size=64', '--single-threaded-gc']

export interface ChildResult {
  /** The result of the script, parsed from the last line of its output. */
  readonly outcome: Readonly<Record<string, unknown>>
  /** The output before the last line: the sequence of events that leads to a violation, if there is one. */
  readonly path: string
}

export async function runChild(file: string, args: readonly string[] = []): Promise<ChildResult> {
  const program = fileURLToPath(new URL(file, import.meta.url))
  const child = spawn(process.execPath, [...V8_FLAGS, program, ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  let output = ''
  let errors = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (errors += text))
  const code = await new Promise<number | null>((resolve, reject) => child.on('error', reject).on('close', resolve))
  if (code !== 0) throw new Error(`${file} ${args.join(' ')} exited with status ${code}: ${errors}`)
  const lines = output.trimEnd().split('\n')
  return { outcome: JSON.parse(lines.at(-1) as string) as ChildResult['outcome'], path: lines.slice(0, -1).join('\n') }
}
