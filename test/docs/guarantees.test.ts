/** Checks docs/internals/guarantee-tests.md against the tests that it names and the pages that it quotes. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'

const root = join(import.meta.dirname, '../..')
const read = (path: string): string => readFileSync(join(root, path), 'utf8')

const rows = read('docs/internals/guarantee-tests.md')
  .split('\n')
  .filter((line) => line.startsWith('| ') && !line.endsWith('| Test title |'))
  .map((line) => {
    const [, guarantee = '', file = '', title = ''] = line.split('|').map((cell) => cell.trim())
    return { guarantee, file: file.replaceAll('`', ''), title }
  })

it('every row of the guarantees names an existing test', () => {
  expect(rows.length).toBeGreaterThan(40)
  const missing = rows.filter(({ file, title }) => {
    const wanted = title.replace(/ ?…$/, '').replace(/\b(before|after) the transaction$/, '%s the transaction')
    return wanted === '' || !read(file).includes(wanted)
  })
  expect(missing).toEqual([])
})

it('every "always" and "never" of the tutorials, concepts and job pages is quoted in a row', () => {
  const text = globSync('docs/{start,concepts,jobs}/*.md', { cwd: root }).map(read).join(' ').replaceAll(/\s+/g, ' ')
  const quotes = rows.flatMap(({ guarantee }) => /"(.+)"/.exec(guarantee)?.[1] ?? [])
  expect(quotes.filter((quote) => !text.includes(quote))).toEqual([])
  const unquoted = quotes.reduce((rest, quote) => rest.replaceAll(quote, ''), text)
  expect(unquoted.match(/\b(always|never)\b.{0,60}/gi) ?? []).toEqual([])
})
