/** The input of the word count, and an independent count to compare the application's output with. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { refuse } from '../../../../scripts/flags.ts'

const ROOT = join(import.meta.dirname, '../../../..')
const FILES = ['docs/**/*.md', 'node_modules/*/*.md', 'node_modules/@*/*/*.md']

export interface Text {
  readonly lines: readonly string[]
  readonly wordCount: number
  /** The number of occurrences of each word, in lower case. */
  readonly counts: ReadonlyMap<string, number>
}

export function wordsOf(line: string): string[] {
  return (line.match(/[A-Za-z]+/g) ?? []).map((word) => word.toLowerCase())
}

/** Reads whole lines until they have at least `wanted` words. */
export function readText(wanted: number): Text {
  const lines: string[] = []
  const counts = new Map<string, number>()
  let wordCount = 0
  for (const file of globSync(FILES, { cwd: ROOT }).sort())
    for (const line of readFileSync(join(ROOT, file), 'utf8').split('\n')) {
      const words = wordsOf(line)
      if (words.length > 0) lines.push(line)
      for (const word of words) counts.set(word, (counts.get(word) ?? 0) + 1)
      wordCount += words.length
      if (wordCount >= wanted) return { lines, wordCount, counts }
    }
  return refuse(`the documentation has only ${wordCount} words; lower --words`)
}

/** Describes the first error for each word that has one. Each record is a word and its count, separated by a space. */
export function compareCounts({ counts }: Text, records: readonly string[]): string[] {
  const latest = new Map<string, number>()
  const errors = new Map<string, string>()
  for (const record of records) {
    const [word = '', count] = record.split(' ')
    const previous = latest.get(word) ?? 0
    if (Number(count) !== previous + 1 && !errors.has(word)) errors.set(word, `the count ${count} follows ${previous}`)
    latest.set(word, Number(count))
  }
  for (const word of new Set([...counts.keys(), ...latest.keys()])) {
    const [expected, seen] = [counts.get(word) ?? 0, latest.get(word) ?? 0]
    if (seen !== expected && !errors.has(word)) errors.set(word, `the final count is ${seen}, expected ${expected}`)
  }
  return [...errors].map(([word, error]) => `"${word}": ${error}`)
}
