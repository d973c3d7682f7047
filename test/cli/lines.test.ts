import { fc } from '../support/properties.ts'
import { describe, expect, it } from 'vitest'
import { splitLines, type SplitOptions } from '../../cli/records/lines.ts'

async function* chunks(...pieces: readonly (string | Buffer)[]): AsyncGenerator<Buffer> {
  for (const piece of pieces) yield Buffer.from(piece)
}

async function lines(input: AsyncIterable<Buffer>, options?: SplitOptions): Promise<Buffer[]> {
  return (await Array.fromAsync(splitLines(input, options))).flat()
}

const texts = async (...pieces: readonly string[]) => (await lines(chunks(...pieces))).map(String)

describe('lines', () => {
  it.each([
    [[], []],
    [['a\nb\n'], ['a', 'b']],
    [['a\nb'], ['a', 'b']],
    [
      ['a', 'b\nc', '\n'],
      ['ab', 'c'],
    ],
    [['\n\n'], ['', '']],
    [['a\r\nb\r\n'], ['a', 'b']],
    [
      ['a\r', '\nb\r'],
      ['a', 'b'],
    ],
    [['a\rb\n'], ['a\rb']],
    [
      ['a\r\rb', '\rc\r'],
      ['a', '', 'b', 'c'],
    ],
    [
      ['a\n', 'b\rc'],
      ['a', 'b\rc'],
    ],
    [['\x08\x01\rbinary'], ['\x08\x01\rbinary']],
    [['one\u2028line\u2029\u0085still\n'], ['one\u2028line\u2029\u0085still']],
  ])('%j is split into %j', async (pieces, expected) => {
    expect(await texts(...pieces)).toEqual(expected)
  })

  it('are not split at a lone CR in binary input', async () => {
    expect((await lines(chunks('a\rb'), { isBinary: true })).map(String)).toEqual(['a\rb'])
  })

  it('keep bytes that are not UTF-8', async () => {
    const line = Buffer.from([0xff, 0x00, 0xc3, 0x28])
    expect(await lines(chunks(Buffer.concat([line, Buffer.from('\n')])))).toEqual([line])
  })

  it('do not depend on chunk boundaries', async () => {
    const piece = fc.uint8Array({ maxLength: 8 }).map((bytes) => Buffer.from(bytes.map((byte) => (byte % 3 === 0 ? 0x0a : byte))))
    await fc.assert(
      fc.property(fc.array(piece, { maxLength: 12 }), async (pieces) => {
        expect(await lines(chunks(...pieces))).toEqual(await lines(chunks(Buffer.concat(pieces))))
      }),
    )
  })

  it('that never end are rejected before they exhaust memory', async () => {
    async function* endless(): AsyncGenerator<Buffer> {
      for (;;) yield Buffer.alloc(1000, 'x')
    }
    await expect(lines(endless(), { maxBytes: 10_000 })).rejects.toMatchObject({
      code: 'USAGE',
      message: 'a line is longer than 10000 bytes',
    })
  })
})
