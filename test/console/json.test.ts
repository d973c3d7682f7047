import { describe, expect, it } from 'vitest'
import { indentJson, isJson, jsonSpans } from '../../console/parts/json.ts'

const DOCUMENT = String.raw` {"a": [1, -2.50e+10, true, false, null, {}, []], "b\"\u00e9\\": {"c": "x: [y, z] \n"}, "d": 1541815603606036481} `

describe('isJson', () => {
  it.each([
    '[INFO] user 7 logged in at 10:15',
    '[INFO]',
    '[10:15:00]',
    '[1] [2]',
    '[a, b]',
    '[1,]',
    '[1}',
    '[007]',
    '{user: 7}',
    "{'user':'ann'}",
    '{"a":1},{"a":2}',
    '{"a":1}\n{"a":2}',
    '{"a":1}:',
    '{{name}}',
    '["line\nbreak"]',
    '[1,\u00a02]',
    '',
  ])('rejects %j, whether or not it is truncated', (text) => {
    expect([isJson(text, false), isJson(text, true)]).toEqual([false, false])
  })

  it('accepts every prefix of a document, but only if the value is known to be truncated', () => {
    expect(isJson(DOCUMENT, false)).toBe(true)
    const prefixes = Array.from({ length: DOCUMENT.length - 3 }, (_, at) => DOCUMENT.slice(0, at + 2))
    expect(prefixes.filter((prefix) => !isJson(prefix, true))).toEqual([])
    expect(prefixes.filter((prefix) => isJson(prefix, false))).toEqual([])
  })
})

describe('indentJson', () => {
  it('lays out a document as JSON.stringify does', () => {
    const value = { a: [1, {}, [], [[null]]], 'b, c': { d: ' x:  [y] ' } }
    expect(indentJson(JSON.stringify(value), 1000)).toBe(JSON.stringify(value, null, 2))
  })

  it('keeps numbers and duplicate keys as they were written', () => {
    expect(indentJson('{"a":1541815603606036481,"a":1.10}', 1000)).toBe('{\n  "a": 1541815603606036481,\n  "a": 1.10\n}')
  })

  it('stops just beyond the limit', () => {
    const { length } = indentJson('['.repeat(100_000), 1000)
    expect(length).toBeGreaterThan(1000)
    expect(length).toBeLessThan(1100)
  })
})

describe('jsonSpans', () => {
  it('loses no character, wherever the text ends', () => {
    for (let end = 0; end <= DOCUMENT.length; end++) {
      const prefix = DOCUMENT.slice(0, end)
      expect(jsonSpans(prefix).reduce((all, { text }) => all + text, '')).toBe(prefix)
    }
  })

  it('distinguishes keys from values', () => {
    const spans = jsonSpans('{"a" : "b:", "c": [-1, null]}').filter(({ kind }) => kind !== 'plain')
    expect(spans.map(({ kind, text }) => `${kind} ${text}`)).toEqual(['key "a"', 'string "b:"', 'key "c"', 'number -1', 'literal null'])
  })
})
