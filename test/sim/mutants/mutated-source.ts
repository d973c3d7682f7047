/** Applies a mutant to the text of its source file. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { MUTANTS } from './table.ts'

export interface MutatedSource {
  readonly path: string
  readonly source: string
}

/**
 * Returns the path and the modified source of the file that mutant `id` changes, or undefined if `id` is undefined. Throws if the mutant is
 * unknown or its `find` text does not occur exactly once.
 */
export function mutatedSource(id: string | undefined): MutatedSource | undefined {
  if (id === undefined) return undefined
  const mutant = MUTANTS.find((one) => one.id === id)
  if (mutant === undefined) throw new Error(`no mutant ${id}`)
  const path = join(import.meta.dirname, '../../..', mutant.file)
  const source = readFileSync(path, 'utf8')
  if (source.split(mutant.find).length !== 2) throw new Error(`${id}: the text to replace must occur exactly once in ${mutant.file}`)
  return { path, source: source.replace(mutant.find, () => mutant.replace) }
}
