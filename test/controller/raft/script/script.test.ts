/** Text scenarios of commands (`> …`) and their expected output. `REWRITE=1` regenerates the files; review the diff afterwards. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { runScript } from './run-script.ts'

const folder = new URL('testdata/', import.meta.url)
const files = readdirSync(folder).filter((name) => name.endsWith('.txt'))

describe('R-dd the scenario', () => {
  for (const file of files)
    it(`${file.slice(0, -4)} produces the recorded output`, () => {
      const path = new URL(file, folder)
      const text = readFileSync(path, 'utf8')
      const actual = runScript(text)
      if (process.env['REWRITE'] === '1') writeFileSync(path, actual)
      else expect(actual).toBe(text)
    })
})
