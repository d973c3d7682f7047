import { describe, expect, it } from 'vitest'
import { parseConsumeFormat } from '../../cli/records/consume-format.ts'
import type { Message } from '../../client/index.ts'

const bytes = (hex: string) => Buffer.from(hex, 'hex')
const message: Message<Buffer, Buffer> = {
  topic: 'orders',
  partition: 3,
  offset: 42n,
  timestamp: 1_795_000_000_000,
  key: Buffer.from('k€y'),
  value: Buffer.from('the value'),
  headers: new Map([
    ['source', Buffer.from('import')],
    ['empty', null],
  ]),
  raw: Buffer.from('the value'),
  rawKey: null,
}
const binary = { ...message, key: bytes('ff00'), value: bytes('80ff0a'), headers: new Map([['id', bytes('00fe')]]) }
const tombstone = { ...message, key: null, value: null, raw: null, headers: new Map() }

describe('control characters', () => {
  const foreign = { ...message, key: Buffer.from('\u001b]0;title\u0007'), value: Buffer.from('{\n\t"a": "\u009b31m"\n}') }

  it('in records are escaped on a terminal, but line breaks and the format string are not', () => {
    expect(parseConsumeFormat('\u001b[1m%k\\n%v', true)(foreign).toString()).toBe(
      '\u001b[1m\\u001b]0;title\\u0007\n{\n\t"a": "\\u009b31m"\n}',
    )
  })

  it('are written unchanged when the output is not a terminal', () => {
    expect(parseConsumeFormat('%k%v')(foreign)).toEqual(Buffer.concat([foreign.key, foreign.value]))
    expect(parseConsumeFormat('%v')(binary)).toEqual(binary.value)
  })
})

describe('a format', () => {
  it.each([
    ['%t %p %o %k %v %s', 'orders 3 42 k€y the value the value'],
    ['%T', '1795000000000'],
    ['%h', 'source=import,empty='],
    ['%K %S %V', '5 9 9'],
    ['%k\\t%v\\n', 'k€y\tthe value\n'],
    ['100%% \\\\ \\q', '100% \\ \\q'],
    ['no letters', 'no letters'],
    ['%t%%%t', 'orders%orders'],
    ['a\nb', 'a\nb'],
    ['', ''],
  ])('%j prints %j', (format, expected) => {
    expect(parseConsumeFormat(format)(message).toString()).toBe(expected)
  })

  it('prints missing fields as empty, with length -1', () => {
    expect(parseConsumeFormat('[%k|%v|%h|%K|%S]')(tombstone).toString()).toBe('[|||-1|-1]')
  })

  it('prints binary data unchanged', () => {
    expect(parseConsumeFormat('%k|%v|%h')(binary).toString('hex')).toBe('ff007c80ff0a7c69643d00fe')
  })

  it.each([
    ['%x', /"%x".*%t %p/],
    ['100%', /"%"/],
  ])('%j is rejected with the list of valid placeholders', (format, expected) => {
    expect(() => parseConsumeFormat(format)).toThrow(expect.objectContaining({ code: 'USAGE', message: expect.stringMatching(expected) }))
  })
})
