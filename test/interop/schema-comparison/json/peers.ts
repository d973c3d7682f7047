/** Runs Python's jsonschema, and the regular expressions of Python and Java. */
import { join } from 'node:path'
import type { SchemaSource } from '../../../../schemas/format.ts'
import { installed, MissingTool, outputOf, pipInstall, pythonCommand } from '../../kafka-clients/install.ts'
import { startProcess } from '../peer-process.ts'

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
  const python = startProcess([...pythonCommand(directory), '-X', 'utf8', join(import.meta.dirname, 'peer.py')])
  const java = startProcess(['java', '-XX:TieredStopAtLevel=1', join(import.meta.dirname, 'Patterns.java')])
  return {
    validate: (source, values) => python.request(JSON.stringify({ ...source, values })).then(verdictsOf),
    match: (pattern, values) =>
      Promise.all([
        java.request([pattern, ...values].map(encodeURIComponent).join(' ')).then(verdictsOf),
        python.request(JSON.stringify({ pattern, values })).then(verdictsOf),
      ]),
    close() {
      for (const peer of [python, java]) peer.close()
    },
  }
}

function verdictsOf(line: string): Verdicts {
  return line === 'refused' ? undefined : Array.from(line, (digit) => digit === '1')
}

/** Undefined if tidemark refuses the action, like the verdicts of a peer. */
export function attempt<T>(action: () => T): T | undefined {
  try {
    return action()
  } catch {
    return undefined
  }
}
