/** Avro's names, aliases and repeated definitions. */
import { expect, it } from 'vitest'
import { avroFormat } from '../../../schemas/avro/format.ts'
import { enumOf, field, hex, logical, read, record, source } from './support.ts'

const renamed = (name: string, alias: string) => ({ ...record(name), aliases: [alias] })
const problems = (reader: unknown, writer: unknown) => avroFormat.incompatibilities(source(reader), source(writer)).join()

it.each(['shop.bücher', 'db.2024_orders', 'Outer$', 'a"b'])('accepts any letter in a name, and the namespace %s', (namespace) => {
  const schema = record(`${namespace}.Größe`, field('数量', enumOf('GRÜN', 'valueOf', '__proto__')))
  for (const 数量 of ['GRÜN', 'valueOf', '__proto__']) expect(read(schema, schema, { 数量 })).toEqual({ 数量 })
})

it('accepts both spellings of a hyphen in a branch name, and returns the underscore', () => {
  const union = [record('db-1.A'), record('db-1.B')]
  for (const name of ['db-1.B', 'db_1.B']) expect(read(union, union, { [name]: {} })).toEqual({ 'db_1.B': {} })
})

it('ignores comments and a byte order mark', () => {
  const plain = source({ type: 'int', doc: '\\" // /* text */' })
  expect(avroFormat.prepare({ ...plain, text: `\ufeff/* "\n */ // a\r\n${plain.text} // b` })).toEqual(avroFormat.prepare(plain))
  expect(() => avroFormat.prepare({ ...plain, text: '"int" /*' })).toThrow('invalid Avro schema')
})

it('accepts two spellings of one definition', () => {
  const references = [record('s.A', field('e', enumOf('X'))), record('s.B', field('f', { ...enumOf('X'), namespace: 's', doc: 'text' }))]
  expect(avroFormat.jsonDecoder(source(['s.A', 's.B'], ...references))(hex('0200'))).toBe('{"f":"X"}')
})

it.each([field('b', 'int'), field('a', 'long'), field('a', 'int', { default: 1 }), field('a', logical('int', 'date'))])(
  'refuses a second definition with the field %j',
  (other) =>
    expect(() => avroFormat.prepare(source('R', record('R', field('a', 'int')), record('R', other)))).toThrow(
      'R has two different definitions',
    ),
)

it.each([
  ['an alias to a short name', [record('orders.Created'), renamed('users.Registered', 'Created')], 'users.Registered'],
  ['an alias to a reused name', [record('users.Created'), renamed('users.Registered', 'Created')], 'users.Registered'],
  ['a short alias to a namesake', [record('orders.Created'), renamed('people.Registered', 'Created')], 'people.Registered'],
  ['a moved type to its namesake', [record('orders.Created'), record('people.Created')], 'people.Created'],
])('prefers %s', (_title, reader, branch) => {
  expect(read(reader, [record('orders.Created'), record('users.Created')], { 'users.Created': {} })).toEqual({ [branch]: {} })
  for (const { name } of reader) expect(read(reader, reader, { [name]: {} })).toEqual({ [name]: {} })
})

it('refuses to guess a branch', () => {
  expect(problems([record('a.R'), record('b.R')], record('c.R'))).toContain('matches both a.R and b.R')
  expect(() => read([record('X'), renamed('a.N', 'a.R')], record('b.R'), {})).toThrow('cannot be read as')
})

it('reads through an alias that lacks its namespace, but reports it as incompatible', () => {
  const reader = [record('X'), renamed('a.N', 'R')]
  expect(read(reader, record('b.R'), {})).toEqual({ 'a.N': {} })
  expect(problems(reader, record('b.R'))).toContain('must be the full name')
})

it('reads every version of a record that reuses the name of a renamed field', () => {
  const price = field('price', 'int', { default: 0 })
  const second = record('R', field('netPrice', 'int', { aliases: ['price'] }), price)
  const third = record('R', field('net', 'int', { aliases: ['price', 'netPrice'] }), price)
  expect(read(second, record('R', price), { price: 100 })).toEqual({ netPrice: 100, price: 0 })
  expect(read(second, second, { netPrice: 100, price: 119 })).toEqual({ netPrice: 100, price: 119 })
  expect(read(third, second, { netPrice: 100, price: 119 })).toEqual({ net: 100, price: 119 })
})
