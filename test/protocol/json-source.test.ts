/** The JSON source scanner, checked against `JSON.parse` on generated documents. */
import { expect, it } from 'vitest'
import { compactJson, elementSources, measureJson, memberSources, quoteNumbers } from '../../protocol/json/json-source.ts'
import { fc } from '../support/properties.ts'

const RUNS = { seed: 1, numRuns: 500 }

/** A document with arbitrary formatting, and the results expected for it. */
interface Sample {
  readonly text: string
  readonly compact: string
  readonly values: number
  readonly depth: number
}

const scalar = (text: string, compact = text): Sample => ({ text, compact, values: 1, depth: 0 })
const space = fc.constantFrom('', '', ' ', '\r\n\t ')
const escaped = (text: string): string => text.replace(/[^]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)

const string = fc
  .tuple(
    fc.oneof(fc.string({ unit: fc.constantFrom(...'"\\,:{}[] \n-1ä'.split(''), '😀', '\ud800') }), fc.constantFrom('__proto__', '2', '1')),
    fc.boolean(),
  )
  .map(([text, isEscaped]) => scalar(isEscaped ? `"${escaped(text)}"` : JSON.stringify(text), JSON.stringify(text)))
const number = fc.stringMatching(/^-?(0|[1-9]\d{0,25})(\.\d{1,25})?([eE][+-]?\d{1,4})?$/).map((text) => scalar(text))
const literal = fc.constantFrom('true', 'false', 'null').map((text) => scalar(text))

function container(open: string, close: string, child: fc.Arbitrary<Sample>): fc.Arbitrary<Sample> {
  return fc.tuple(fc.array(child, { maxLength: 4 }), space, space).map(([children, before, after]) => ({
    text: `${open}${before}${children.map(({ text }) => text).join(`${after},${before}`)}${after}${close}`,
    compact: `${open}${children.map(({ compact }) => compact).join()}${close}`,
    values: children.reduce((sum, { values }) => sum + values, 1),
    depth: 1 + Math.max(0, ...children.map(({ depth }) => depth)),
  }))
}

const json = fc.letrec<Record<'value' | 'array' | 'object', Sample>>((tie) => ({
  value: fc.oneof({ maxDepth: 4 }, number, string, literal, tie('array'), tie('object')),
  array: container('[', ']', tie('value')),
  object: container(
    '{',
    '}',
    fc.tuple(string, space, tie('value')).map(([name, gap, value]) => ({
      ...value,
      text: `${name.text}${gap}:${gap}${value.text}`,
      compact: `${name.compact}:${value.compact}`,
    })),
  ),
}))

/** Parses JSON, but returns each number as its source text. */
function parseSources(text: string): unknown {
  return JSON.parse(text, (_, value: unknown, context?: { source: string }) => (typeof value === 'number' ? context?.source : value))
}

it('measures, compacts and quotes the numbers of any document', async () => {
  await fc.assert(
    fc.property(json.value, space, ({ text, compact, values, depth }, gap) => {
      const padded = gap + text + gap
      expect(measureJson(padded)).toEqual({ values, depth })
      expect(compactJson(padded)).toBe(compact)
      expect(JSON.stringify(JSON.parse(quoteNumbers(padded)))).toBe(JSON.stringify(parseSources(padded)))
    }),
    RUNS,
  )
})

it('finds the same members and elements as JSON.parse', async () => {
  await fc.assert(
    fc.property(json.object, json.array, space, (object, array, gap) => {
      const members = [...memberSources(gap + object.text + gap)].map(([name, source]) => [name, parseSources(source)])
      expect(JSON.stringify(Object.fromEntries(members))).toBe(JSON.stringify(parseSources(object.text)))
      expect(JSON.stringify(elementSources(gap + array.text + gap).map(parseSources))).toBe(JSON.stringify(parseSources(array.text)))
    }),
    RUNS,
  )
})

it('measures truncated JSON', () => {
  expect(measureJson('[[1,"a,[\\"')).toEqual({ values: 4, depth: 2 })
})
