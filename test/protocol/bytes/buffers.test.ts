import { expect, it } from 'vitest'
import { sliceOf, utf8Bytes } from '../../../protocol/bytes/buffers.ts'
import { offsetAsBigInt } from '../../../protocol/records/offset-bigint.ts'
import { fc } from '../../support/properties.ts'

it('utf8Bytes equals Buffer.from for ASCII, other characters and lone surrogates', async () => {
  const ascii = fc.string({ unit: 'binary-ascii', maxLength: 45, size: 'max' })
  const other = fc.constantFrom('', '\u0080', 'é', '\u0141', '😀', '\ud800')
  await fc.assert(fc.property(ascii, other, (start, end) => utf8Bytes(start + end).equals(Buffer.from(start + end))))
})

it('sliceOf returns a Buffer that shares the memory of its source', () => {
  const source = Buffer.from('0123456789').subarray(2)
  const slice = sliceOf(source, 1, 3)
  source[1] = 0x78
  expect(slice).toStrictEqual(Buffer.from('x45'))
})

it('offsetAsBigInt equals BigInt for safe integers', async () => {
  for (const offset of [-1, 0, 2 ** 31 - 1, 2 ** 31, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER])
    expect(offsetAsBigInt(offset)).toBe(BigInt(offset))
  await fc.assert(fc.property(fc.maxSafeInteger(), (offset) => offsetAsBigInt(offset) === BigInt(offset)))
})
