/** Reads and writes docs/mutants.json, which records how each mutant was detected. `npm run sim:mutants -- --publish` updates it. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export interface PublishedResults {
  readonly killed: readonly {
    readonly id: string
    readonly what: string
    readonly file: string
    /** The test file or simulation seed that detected the mutant. */
    readonly noticedBy: string
    /** The failed test or violated invariant. */
    readonly how: string
    readonly seconds: number
    readonly commit: string
  }[]
}

const PATH = join(import.meta.dirname, '../../../docs/mutants.json')

export function readPublishedResults(): PublishedResults {
  return existsSync(PATH) ? (JSON.parse(readFileSync(PATH, 'utf8')) as PublishedResults) : { killed: [] }
}

export function writePublishedResults({ killed }: PublishedResults): void {
  const sorted = killed.toSorted((a, b) => (a.id < b.id ? -1 : 1))
  writeFileSync(PATH, `${JSON.stringify({ killed: sorted }, undefined, 2)}\n`)
}
