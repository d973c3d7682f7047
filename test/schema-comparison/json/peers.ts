/** Runs Python's jsonschema, and the regular expressions of Python and Java. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { SchemaSource } from '../../../schemas/format.ts'
import { installed, MissingTool, outputOf, pipInstall, pythonCommand } from '../../kafka-clients/install.ts'

const PACKAGES = ['jsonschema==4.26.0', 'referencing==0.37.0', 'jsonschema-specifications==2025.9.1']

/** Whether each value is valid. Undefined if the schema or pattern is refused. */
export type Verdicts = readonly boolean[] | undefined

export interface Peers {
  validate(source: SchemaSource, values: readonly string[]): Promise<Verdicts>
  match(pattern: string, values: readonly string[]): Promise<Verdicts[]>
  close(): void
}

export async function startPeers(): Promise<Peers> {
  if (outputOf('javac', '-version') === undefined) throw new MissingTool('needs a JDK')
  const directory = await installed({ name: 'jsonschema', version: PACKAGES.join(), install: (target) => pipInstall(target, ...PACKAGES) })
  const python = start([...pythonCommand(directory), '-X', 'utf8', join(import.meta.dirname, 'peer.py')])
  const java = start(['java', '-XX:TieredStopAtLevel=1', join(import.meta.dirname, 'Patterns.java')])
  return {
    validate: (source, values) => python.request(JSON.stringify({ ...source, values })),
    match: (pattern, values) =>
      Promise.all([
        java.request([pattern, ...values].map(encodeURIComponent).join(' ')),
        python.request(JSON.stringify({ pattern, values })),
      ]),
    close() {
      for (const { stdin } of [python, java]) stdin.end()
    },
  }
}

function start([command = '', ...words]: readonly string[]) {
  const { stdin, stdout } = spawn(command, words, { stdio: ['pipe', 'pipe', 'inherit'] })
  const lines = createInterface({ input: stdout })[Symbol.asyncIterator]()
  async function request(line: string): Promise<Verdicts> {
    stdin.write(`${line}\n`)
    const { done, value } = await lines.next()
    if (done) throw new Error(`${words.at(-1)} exited on the request ${line}`)
    return value === 'refused' ? undefined : Array.from(value, (digit) => digit === '1')
  }
  return { stdin, request }
}

/** Undefined if tidemark refuses the action, like the verdicts of a peer. */
export function attempt<T>(action: () => T): T | undefined {
  try {
    return action()
  } catch {
    return undefined
  }
}
