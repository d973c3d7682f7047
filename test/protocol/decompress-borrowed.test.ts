/** Compares the fast paths that validate produced batches with the decompressors that consumers use, and with reference decoders. */
import { execFileSync } from 'node:child_process'
import { constants, zstdCompressSync } from 'node:zlib'
import { describe, expect, it } from 'vitest'
import { CODECS, type CompressionName } from '../../protocol/compression/compression.ts'
import { decompressBorrowed } from '../../protocol/compression/decompress-borrowed.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { jsonValues } from '../../scripts/bench/json-values.ts'
import { referenceLz4, referenceSnappy } from './reference-decoders.ts'
import { fc } from '../support/properties.ts'

const NAMES = ['gzip', 'snappy', 'lz4', 'zstd'] as const
const MIB = 1024 * 1024
const LIMIT = 64 * MIB
const TEXT = Buffer.from(jsonValues(400).join(''))
const STORED = TEXT.subarray(0, 40)
const SEEDED = { seed: 1, numRuns: 2000 }

const hex = (text: string): Buffer => Buffer.from(text.replaceAll(' ', ''), 'hex')

const decompressOwned: typeof decompressBorrowed = (name, ...args) => CODECS[name].decompress(...args)

function littleEndian(value: number, bytes: number): Buffer {
  const buffer = Buffer.alloc(bytes)
  buffer.writeUIntLE(value, 0, bytes)
  return buffer
}

/** Asserts the same output or the same error, and returns the output or the error's text. */
function compare(name: CompressionName, compressed: Buffer, maxBytes = LIMIT): Buffer | string {
  const [expected, actual = ''] = [decompressOwned, decompressBorrowed].map((decompress) => {
    try {
      return Buffer.from(decompress(name, compressed, maxBytes))
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
      return `${error.code}: ${error.message}`
    }
  })
  expect(actual.toString('latin1') === expected?.toString('latin1'), typeof expected === 'string' ? expected : 'valid').toBe(true)
  return actual
}

const damages = fc.record({
  changes: fc.array(fc.tuple(fc.oneof(fc.nat(24), fc.nat()), fc.nat(255)), { maxLength: 2 }),
  cut: fc.constantFrom(0, 0, 0, 0, 0, 1, 2, 5),
  tail: fc.constantFrom('', '', '', '', '', '00', 'ff', 'f0ff'),
})

function damaged(sound: Buffer, { changes, cut, tail }: { changes: [number, number][]; cut: number; tail: string }): Buffer {
  const bytes = Buffer.concat([sound.subarray(0, sound.length - cut), hex(tail)])
  for (const [at, byte] of changes) bytes[at % bytes.length] = byte
  return bytes
}

describe.each(NAMES)('%s', (name) => {
  it('reuses or frees its output, and leaves other buffers intact', async () => {
    const codec = CODECS[name]
    const pooled = Buffer.from('pooled')
    const first = decompressBorrowed(name, codec.compress(TEXT), LIMIT)
    expect(first.equals(TEXT)).toBe(true)
    const second = decompressBorrowed(name, codec.compress(TEXT.subarray(1)), LIMIT)
    expect(first.length === 0 || first.buffer === second.buffer).toBe(true)
    for (const bytes of [4000, 4001]) compare(name, codec.compress(TEXT.subarray(0, bytes)), bytes)
    expect(pooled.toString()).toBe('pooled')
  })

  it.each([20, 70_000, 8 * MIB, 8 * MIB + 1, 17 * MIB])('enforces a limit of %i bytes exactly', async (bytes) => {
    const compressed = CODECS[name].compress(Buffer.alloc(bytes, TEXT.subarray(0, 5000)))
    expect(compare(name, compressed, bytes).length).toBe(bytes)
    expect(compare(name, compressed, bytes - 1)).toMatch(/^LIMIT_EXCEEDED/)
  })

  it('gives the same result for damaged streams', async () => {
    const codec = CODECS[name]
    const streams = [100, 5000, 20_000, 70_000].map((bytes) => codec.compress(TEXT.subarray(0, bytes)))
    const params = { [constants.ZSTD_c_contentSizeFlag]: 0 }
    if (name === 'zstd') streams.push(zstdCompressSync(TEXT.subarray(0, 20_000), { params }))
    await fc.assert(
      fc.property(fc.constantFrom(...streams), damages, (stream, damage) => void compare(name, damaged(stream, damage))),
      SEEDED,
    )
  })

  it.each([16_384, 20_000, 131_072])('gives the same result for two concatenated streams of %i bytes', async (bytes) => {
    const stream = CODECS[name].compress(TEXT.subarray(0, bytes))
    compare(name, Buffer.concat([stream, stream]))
  })
})

/** A literal followed by a match. `form` selects one of Snappy's encodings. */
interface Sequence {
  readonly literal: number
  readonly distance: number
  readonly match: number
  readonly form: number
}

const lengths = fc.oneof(fc.nat(20), fc.nat(70), fc.nat(600))
const sequences = fc.array(fc.record({ literal: lengths, distance: fc.oneof(fc.nat(40), lengths), match: lengths, form: fc.nat(3) }), {
  minLength: 1,
  maxLength: 5,
})

function lz4Block(parts: readonly Sequence[]): Buffer {
  const extension = (length: number): number[] =>
    length < 15 ? [] : [...Buffer.alloc(Math.floor((length - 15) / 255), 255), (length - 15) % 255]
  return Buffer.from(
    parts.flatMap(({ literal, distance, match }) => [
      (Math.min(literal, 15) << 4) | Math.min(match, 15),
      ...extension(literal),
      ...TEXT.subarray(match, match + literal),
      ...littleEndian(distance, 2),
      ...extension(match),
    ]),
  )
}

/** A frame with a stored block of 40 bytes, followed by `block`. */
function lz4Frame(block: Buffer, isLinked: boolean): Buffer {
  const header = hex(`04224d18 ${isLinked ? '4440 5e' : '6440 a7'} 28000080`)
  return Buffer.concat([header, STORED, littleEndian(block.length, 4), block, Buffer.alloc(8)])
}

function snappyBlock(parts: readonly Sequence[]): Buffer {
  let total = 0
  const elements = parts.flatMap(({ literal, distance, match, form }) => {
    const lengthBytes = Math.max(form + 1, literal > 255 ? 2 : 1)
    const tag = literal < 30 ? [literal << 2] : [(59 + lengthBytes) << 2, ...littleEndian(literal, lengthBytes)]
    const copy =
      form < 2
        ? [((distance >> 8) << 5) | ((match & 7) << 2) | 1, distance & 0xff]
        : [((match & 63) << 2) | form, ...littleEndian(distance, form === 2 ? 2 : 4)]
    total += literal + 1 + (form < 2 ? (match & 7) + 4 : (match & 63) + 1)
    return [...tag, ...TEXT.subarray(match, match + literal + 1), ...copy]
  })
  return Buffer.from([(total & 0x7f) | 0x80, total >> 7, ...elements])
}

/** A frame with a block of three bytes, followed by `block`. */
function snappyFrame(block: Buffer): Buffer {
  return Buffer.concat([hex('82534e4150505900 00000001 00000001 00000005 0308616263'), littleEndian(block.length, 4).reverse(), block])
}

it.each([
  ['lz4', 'linked', lz4Block, (block: Buffer) => lz4Frame(block, true), (block: Buffer) => referenceLz4(block, STORED, true)],
  ['lz4', 'independent', lz4Block, (block: Buffer) => lz4Frame(block, false), (block: Buffer) => referenceLz4(block, STORED, false)],
  ['snappy', 'framed', snappyBlock, snappyFrame, (block: Buffer) => referenceSnappy(block, Buffer.from('abc'))],
  ['snappy', 'unframed', snappyBlock, (block: Buffer) => block, (block: Buffer) => referenceSnappy(block, Buffer.alloc(0))],
] as const)('%s agrees with the reference decoder on generated %s blocks', async (name, _kind, encode, frame, reference) => {
  let validCount = 0
  await fc.assert(
    fc.property(sequences, damages, (parts, damage) => {
      for (const block of [encode(parts), damaged(encode(parts), damage)]) {
        const output = compare(name, frame(block))
        if (block.length < 3) continue
        expect(typeof output === 'string' ? undefined : output.toString('hex')).toBe(reference(block)?.toString('hex'))
        if (typeof output === 'string') continue
        validCount++
        compare(name, frame(block), output.length - 1)
      }
    }),
    SEEDED,
  )
  expect(validCount).toBeGreaterThan(SEEDED.numRuns / 5)
})

it.each([
  ['snappy', 'a literal length that wraps to zero', hex('01 fc ffffffff 00 61')],
  ['snappy', 'a literal length that wraps the input position', hex('04 fc faffffff 000000')],
  ['snappy', 'a distance that wraps', hex('05 00 61 0f ffffffff')],
  ['snappy', 'a short literal that is cut off', hex('04 0c 6161')],
  ['lz4', 'a match beyond the block size', lz4Frame(lz4Block([{ literal: 1, distance: 1, match: 65_532, form: 0 }]), false)],
  ['lz4', 'a literal beyond the block size', lz4Frame(hex(`1f 61 0100 ${'ff'.repeat(256)} ec 10 61`), false)],
  ['zstd', 'a block of more than 128 KiB', Buffer.concat([hex('28b52ffd a0 400d0300 007102'), Buffer.alloc(20_000), hex('03f915 61')])],
] as const)('%s rejects %s', (name, _what, compressed) => {
  expect(compare(name, compressed)).toMatch(/^CORRUPT_BATCH/)
})

it('decompresses a Snappy block of 8 MiB', () => {
  const literal = Buffer.alloc(8 * MIB, TEXT)
  expect(compare('snappy', Buffer.concat([hex('80808004 fc ffff7f00'), literal])).length).toBe(literal.length)
})

it.each(['lz4', 'snappy'] as const)('%s keeps the chunks of interleaved streams intact', async (name) => {
  const codec = CODECS[name]
  const plain = Buffer.alloc(MIB, TEXT)
  const [whole, chunks] = [codec.decompress(codec.compress(plain), LIMIT), [] as Buffer[]]
  for await (const chunk of codec.decompressChunks(codec.compress(plain))) {
    chunks.push(chunk)
    decompressBorrowed(name, codec.compress(Buffer.alloc(MIB, 'other')), LIMIT)
  }
  expect([whole.equals(plain), Buffer.concat(chunks).equals(plain)]).toEqual([true, true])
})

it('does not report a lack of WebAssembly memory as corrupt data', () => {
  const module = new URL('../../protocol/compression/compression.ts', import.meta.url)
  const script = `import('${module.href}').then((m) => m.CODECS.lz4)
    .then((lz4) => lz4.decompress(lz4.compress(Buffer.alloc(9e6)), 9e6)).catch((error) => console.log(error.code))`
  expect(execFileSync(process.execPath, ['--wasm-max-mem-pages=128', '-e', script], { encoding: 'utf8' })).toBe('INTERNAL\n')
})
