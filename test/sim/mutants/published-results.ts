/** Reads docs/mutants.json: what noticed each planted mistake, as `npm run sim:mutants -- --publish` found out. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export interface PlantedMistakes {
  readonly planted: readonly {
    readonly id: string
    readonly what: string
    readonly file: string
    /** A test file, or a seed of the simulation. */
    readonly noticedBy: string
    /** The test that failed, or the promise that was broken. */
    readonly how: string
    readonly seconds: number
    readonly commit: string
  }[]
  /** Known mistakes for which this code has no place. */
  readonly unplanted: readonly { readonly id: string; readonly what: string; readonly why: string }[]
}

const PATH = join(import.meta.dirname, '../../../docs/mutants.json')

export function readPlantedMistakes(): PlantedMistakes {
  return existsSync(PATH) ? (JSON.parse(readFileSync(PATH, 'utf8')) as PlantedMistakes) : { planted: [], unplanted: [] }
}

export function writePlantedMistakes({ planted, unplanted }: PlantedMistakes): void {
  const sorted = planted.toSorted((a, b) => (a.id < b.id ? -1 : 1))
  writeFileSync(PATH, `${JSON.stringify({ planted: sorted, unplanted }, undefined, 2)}\n`)
}
