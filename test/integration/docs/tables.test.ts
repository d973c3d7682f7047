/** Runs the examples on tables and broadcast in order against a fresh `tidemark dev`. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { ROOT, Terminal } from './terminal.ts'

it.skipIf(process.platform === 'win32')('every example on tables and broadcast works', async () => {
  const terminal = new Terminal()
  onTestFinished(() => terminal.close())
  const [address = ''] = await terminal.startDev(1)
  const pages = ['tables.md', 'broadcast.md'].map((page) => readFileSync(join(ROOT, 'docs/streams', page), 'utf8'))
  let output = ''
  for (const [, language = '', code = ''] of pages.join('').matchAll(/^```(\w+)\n(.*?)^```$/gms))
    output += await terminal.run({ language, code }, address)
  expect(output).toMatch(/^true\nnew-checkout undefined -> \{ on: false \}\nnew-checkout \{ on: false \} -> undefined\n\{"on": false\}\n/)
  expect(output).toContain('"key": "eu.banner"')
  expect(output).toMatch(/\{"x": 120, "y": 80\}\n$/)
})
