import type { Command } from 'commander'
import { createProgram } from '../../cli/main.ts'
import { stateOf } from '../../cli/cluster/cluster-nodes.ts'
import { describe, expect, it } from 'vitest'
import { pairOf, wholeNumber } from '../../cli/terminal/arguments.ts'
import { EXIT, exitCodeOf } from '../../cli/terminal/exit-codes.ts'
import { jsonText, plainTable } from '../../cli/terminal/output.ts'
import { recordMaker } from '../../cli/records/produce.ts'
import { type ErrorCode, ERRORS } from '../../protocol/errors.ts'

const usage = (message: RegExp) => expect.objectContaining({ code: 'USAGE', message: expect.stringMatching(message) })
const bytes = (text: string) => Buffer.from(text)

describe('converting a line to a record', () => {
  const plain = {}

  it('uses the line as the value, and takes the key, headers and partition from flags', () => {
    expect(recordMaker(plain)(bytes('a:b'), 1)).toEqual({ value: bytes('a:b') })
    expect(recordMaker({ key: 'k', header: ['a=1', 'b=x=y'], partition: '2' })(bytes('v'), 1)).toEqual({
      key: bytes('k'),
      value: bytes('v'),
      headers: { a: '1', b: 'x=y' },
      partition: 2,
    })
  })

  it('rejects a duplicate header, because the record would keep only the last one', () => {
    expect(() => recordMaker({ header: ['a=1', 'b=2', 'a=3'] })).toThrow(/header a is given twice/)
  })

  it.each([
    [':', 'k:v:w', 'k', 'v:w'],
    [':', ':v', '', 'v'],
    [':', 'k:', 'k', ''],
    ['=>', 'k=>v', 'k', 'v'],
    ['→', 'ä→ö', 'ä', 'ö'],
    ['\\t', 'k\tv', 'k', 'v'],
  ])('splits at the first %j: %j', (keySeparator, line, key, value) => {
    expect(recordMaker({ ...plain, keySeparator })(bytes(line), 1)).toEqual({ key: bytes(key), value: bytes(value) })
  })

  it('skips an empty line when a key separator is set', () => {
    expect(recordMaker({ keySeparator: ':' })(bytes(''), 3)).toBeUndefined()
    expect(recordMaker({})(bytes(''), 3)).toEqual({ value: bytes('') })
  })

  it('turns an empty value into null with --tombstone', () => {
    const tombstone = true
    expect(recordMaker({ tombstone, keySeparator: ':' })(bytes('k:'), 1)).toEqual({ key: bytes('k'), value: null })
    expect(recordMaker({ tombstone, keySeparator: ':' })(bytes('k:v'), 1)).toEqual({ key: bytes('k'), value: bytes('v') })
    expect(recordMaker({ tombstone, key: 'k' })(bytes(''), 1)).toEqual({ key: bytes('k'), value: null })
  })

  it('rejects a line without the separator, with its line number and a truncated excerpt', () => {
    const line = bytes('x'.repeat(500))
    expect(() => recordMaker({ ...plain, keySeparator: ':' })(line, 7)).toThrow(usage(/^line 7 has no key separator ":": "x{80}"$/))
  })

  it.each([
    [{ ...plain, key: 'k', keySeparator: ':' }, /--key and --key-separator cannot be combined/],
    [{ ...plain, keySeparator: '' }, /is empty/],
    [{ header: ['nothing'] }, /"nothing" is not of the form key=value/],
    [{ ...plain, partition: '-1' }, /--partition is "-1", expected a whole number/],
  ])('refuses %j', (flags, message) => {
    expect(() => recordMaker(flags)).toThrow(usage(message))
  })
})

describe('arguments', () => {
  it('of the form key=value are split at the first =', () => {
    expect([pairOf('a=b=c'), pairOf('a=')]).toEqual([
      ['a', 'b=c'],
      ['a', ''],
    ])
    expect(() => pairOf('=b')).toThrow(usage(/"=b"/))
  })

  it.each(['', '1.5', '-1', '1e3', 'ten', '99999999999999999999'])('%j is not a whole number', (text) => {
    expect(() => wholeNumber(text, '--num')).toThrow(usage(/--num is/))
  })
})

describe('a plain table', () => {
  it('is aligned, has a header, and has no trailing spaces', () => {
    const rows = [
      { topic: 'a', logEnd: 10n, note: '' },
      { topic: 'longer', logEnd: 5, note: 'x' },
    ]
    expect(plainTable(rows)).toBe('topic   log end  note\na       10\nlonger  5        x\n')
  })

  it('has the columns of all rows, and a dash for a missing value', () => {
    expect(plainTable([{ a: true }, { b: [1, 2] }])).toBe('a    b\nyes  -\n-    [1,2]\n')
  })

  it('without rows is empty', () => {
    expect(plainTable([])).toBe('')
  })

  it('may have very many rows', () => {
    const rows = Array.from({ length: 200_000 }, (_, offset) => ({ offset }))
    expect(plainTable(rows).length).toBeGreaterThan(1_000_000)
  })
})

describe('exit codes', () => {
  it.each([
    ['USAGE', EXIT.usage],
    ['INVALID_CONFIG', EXIT.usage],
    ['UNSUPPORTED_COMPRESSION', EXIT.usage],
    ['UNKNOWN_TOPIC', EXIT.notFound],
    ['UNKNOWN_PARTITION', EXIT.notFound],
    ['INSECURE_LISTEN', EXIT.refused],
    ['GROUP_SUBSCRIBED_TO_TOPIC', EXIT.refused],
    ['UNAVAILABLE', EXIT.failed],
    ['INTERNAL', EXIT.failed],
  ] satisfies [ErrorCode, number][])('%s exits with status %d', (code, exit) => {
    expect(exitCodeOf(code)).toBe(exit)
  })

  it('no error maps to the success or unhealthy status', () => {
    for (const code of Object.keys(ERRORS) as ErrorCode[])
      expect([EXIT.failed, EXIT.usage, EXIT.notFound, EXIT.refused]).toContain(exitCodeOf(code))
  })
})

describe('the state label of a node', () => {
  const node = { alive: true, shuttingDown: false, draining: false }
  it.each([
    [node, 3, 'alive'],
    [{ ...node, diskMissingBytes: 2 ** 27 }, 3, 'disk full, needs 128MiB'],
    [{ ...node, alive: false }, 3, 'down'],
    [{ ...node, shuttingDown: true }, 3, 'stopping'],
    [{ ...node, draining: true }, 3, 'draining'],
    [{ ...node, draining: true }, undefined, 'draining'],
    [{ ...node, draining: true }, 0, 'drained'],
    [{ ...node, alive: false, draining: true }, 3, 'down, draining'],
  ])('%j with %j replicas is %s', (state, replicas, word) => {
    expect(stateOf(state, 'table', replicas)).toBe(word)
  })

  it.each([
    [{ ...node, diskMissingBytes: 2 ** 27 }, 'disk full, lacks 128MiB'],
    [{ ...node, alive: false }, 'silent'],
    [{ ...node, alive: false, draining: true }, 'silent, draining'],
  ])('%j is %s in JSON', (state, word) => {
    expect(stateOf(state, 'json', 3)).toBe(word)
  })
})

it('JSON output escapes terminal control characters', () => {
  const written = { name: '\u001b]0;title\u0007\n', more: ['\u009b31m', '\u202E'] }
  for (const indent of [undefined, 2]) {
    const text = jsonText(written, indent)
    expect(text).toMatch(/^[^\p{Cc}\p{Bidi_Control}]*$/mu)
    expect(JSON.parse(text)).toEqual(written)
  }
})

it('no command option has the same name as a global option, which would take its value', async () => {
  const program = await createProgram()
  const shared = new Set(program.options.map(({ long }) => long))
  const within = ({ commands }: Command): readonly Command[] => commands.flatMap((command) => [command, ...within(command)])
  const taken = within(program).flatMap((command) => command.options.filter(({ long }) => shared.has(long)).map(({ flags }) => flags))
  expect(taken).toEqual([])
})
