import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { loadFromFlags } from '../../cli/node/node-options.ts'
import { splitLines } from '../../cli/records/lines.ts'
import { checkUtf8, decodeLines } from '../../cli/records/text-input.ts'
import { decodeText } from '../../protocol/text/text-files.ts'

const utf8Mark = Buffer.from([0xef, 0xbb, 0xbf])
const littleEndian = (text: string) => Buffer.from(text, 'utf16le')
const bigEndian = (text: string) => littleEndian(text).swap16()
const windows1252 = (text: string) => Buffer.from(text, 'latin1')

const SAVED: readonly (readonly [string, (text: string) => Buffer])[] = [
  ['UTF-8', (text) => Buffer.from(text)],
  ['UTF-8 with a BOM', (text) => Buffer.concat([utf8Mark, Buffer.from(text)])],
  ['UTF-16 LE with a BOM', (text) => littleEndian(`\uFEFF${text}`)],
  ['UTF-16 BE with a BOM', (text) => bigEndian(`\uFEFF${text}`)],
]

async function* inPieces(bytes: Buffer, size: number): AsyncGenerator<Buffer> {
  for (let at = 0; at < bytes.length; at += size) yield bytes.subarray(at, at + size)
}

async function decoded(bytes: Buffer, encoding?: string, size = 3): Promise<Buffer> {
  return Buffer.concat(await Array.fromAsync(decodeLines(inPieces(bytes, size), 'orders.txt', encoding)))
}

describe('lines', () => {
  const text = 'kä1:größer €5\r\n键:值 😀\r\n'

  it.each(SAVED)('in %s decode to the same text with any chunk size', async (_, save) => {
    for (const size of [1, 2, 5, 1000]) expect((await decoded(save(text), undefined, size)).toString()).toBe(text)
  })

  it.each([
    ['utf-16le', littleEndian(text)],
    ['utf-16be', bigEndian(text)],
    ['windows-1252', windows1252('grö\u00dfer')],
  ])('in %s without a BOM are decoded when the encoding is given', async (encoding, bytes) => {
    expect((await decoded(bytes, encoding)).toString()).toBe(encoding === 'windows-1252' ? 'größer' : text)
  })

  it.each([
    ['UTF-16 LE without a BOM', littleEndian('c1:first\r\n')],
    ['UTF-16 BE without a BOM', bigEndian('c1:first\r\n')],
    ['Cyrillic UTF-16 without a BOM', littleEndian('пароль\n')],
    ['UTF-32', Buffer.from([0xff, 0xfe, 0, 0, 0x41, 0, 0, 0])],
  ])('in %s are rejected with a hint to pass --encoding', async (_, bytes) => {
    await expect(decoded(bytes, undefined, 1000)).rejects.toMatchObject({
      code: 'USAGE',
      message: expect.stringMatching('^orders.txt contains NUL bytes.*UTF-16.*--encoding'),
    })
  })

  it.each([1, 1000])('end at the first one that is not UTF-8, in chunks of %i bytes', async (size) => {
    const accepted: string[] = []
    const input = inPieces(Buffer.concat([Buffer.from('ä\n\n'), windows1252('ö\nx\n')]), size)
    const read = async (): Promise<void> => {
      for await (const lines of checkUtf8(splitLines(input), 'orders.txt')) accepted.push(...lines.map(String))
    }
    await expect(read()).rejects.toThrow(/^orders.txt is not UTF-8 in line 3: .*--encoding/)
    expect(accepted).toEqual(['ä', ''])
  })

  it.each([
    ['a partial BOM', utf8Mark.subarray(0, 2)],
    ['a BOM after the start', Buffer.concat([Buffer.from('a\n'), utf8Mark])],
    ['nothing', Buffer.alloc(0)],
  ])('that contain %s pass through unchanged', async (_, bytes) => {
    expect(await decoded(bytes)).toEqual(bytes)
  })

  it('keep their BOM with --encoding bytes', async () => {
    for (const [, save] of SAVED) expect(await decoded(save(text), 'bytes')).toEqual(save(text))
  })

  it('are yielded without waiting for the next line', async () => {
    const stop = Promise.withResolvers<void>()
    async function* typed(): AsyncGenerator<Buffer> {
      yield Buffer.from('a\n')
      await stop.promise
    }
    const lines = decodeLines(typed(), 'standard input', undefined)
    expect((await lines.next()).value).toEqual(Buffer.from('a\n'))
    stop.resolve()
  })

  it('that do not match their BOM or --encoding are rejected', async () => {
    await expect(decoded(Buffer.from([0xff, 0xfe, 0x00, 0xd8, 0x41, 0x00]))).rejects.toThrow(
      /orders.txt is not valid utf-16le: .*--encoding bytes/,
    )
    await expect(decoded(windows1252('größer'), 'utf-8')).rejects.toThrow(/orders.txt is not valid utf-8/)
    await expect(decoded(Buffer.from('a'), 'klingon')).rejects.toThrow(
      /--encoding is "klingon", expected bytes or an encoding such as utf-8/,
    )
  })
})

describe('a configuration file', () => {
  const text = 'rack: Zürich\r\n'

  it.each(SAVED)('in %s decodes to the same text', (_, save) => {
    for (const end of ['\n', '\r\n', '\r']) expect(decodeText(save(`rack: Zürich${end}`), 'tidemark.yaml')).toBe('rack: Zürich\n')
  })

  it.each([
    [windows1252(`# one\n${text}`), /^tidemark.yaml is not UTF-8 in line 2: save it as UTF-8$/],
    [littleEndian(text), /^tidemark.yaml contains NUL bytes.*UTF-16.*save it as UTF-8/],
    [bigEndian(text), /^tidemark.yaml contains NUL bytes/],
    [Buffer.from([0xff, 0xfe, 0x00, 0xd8, 0x41, 0x00]), /has a utf-16le byte order mark but is not valid/],
  ])('in another encoding is rejected with an error that names the cause: %#', (bytes, message) => {
    expect(() => decodeText(bytes, 'tidemark.yaml')).toThrow(
      expect.objectContaining({ code: 'INVALID_CONFIG', message: expect.stringMatching(message) }),
    )
  })
})

it('a node loads a configuration file with Windows encodings and line endings', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-settings-'))
  const config = join(directory, 'tidemark.yaml')
  try {
    for (const [, save] of SAVED) {
      writeFileSync(config, save('listen: 127.0.0.1:9300\r\nrack: Zürich\r\n'))
      expect((await loadFromFlags({ config })).config).toMatchObject({ listen: [{ port: 9300 }], rack: 'Zürich' })
    }
    writeFileSync(config, windows1252('rack: Zürich\r\n'))
    await expect(loadFromFlags({ config })).rejects.toMatchObject({
      code: 'INVALID_CONFIG',
      message: expect.stringContaining(`${config} is not UTF-8`),
    })
  } finally {
    rmSync(directory, { recursive: true })
  }
})
