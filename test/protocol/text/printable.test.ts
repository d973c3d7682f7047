import { expect, it } from 'vitest'
import { printable } from '../../../protocol/text/printable.ts'

it.each([
  ['\u001b[2J\u001b]0;title\u0007', String.raw`\u001b[2J\u001b]0;title\u0007`],
  ['\u009b31m', String.raw`\u009b31m`],
  ['one\ntwo\r\tthree', String.raw`one\ntwo\r\tthree`],
  ['abc\u202Ecba\u2066', String.raw`abc\u202ecba\u2066`],
  ['a\u2028b\u0000\ud800', String.raw`a\u2028b\u0000\ud800`],
  [String.raw`Zürich 键 👩‍💻 C:\new`, String.raw`Zürich 键 👩‍💻 C:\new`],
])('%j is shown as %s', (text, shown) => {
  expect(printable(text)).toBe(shown)
})

it('characters on the keep list are not escaped', () => {
  expect(printable('a\n\tb\u001b', '\n\t')).toBe('a\n\tb\\u001b')
})
