/** Converts decimals between text and Avro's bytes. Each function returns undefined for a value that is invalid or would be rounded. */
import { Tap } from './avsc.ts'

/** Bounds the bytes and the scale of a decimal, because converting it to digits takes more than linear time. */
const SIZE_MAX = 1000
const DIGITS_MAX = 3 * SIZE_MAX
const INT_BYTES_MAX = 5

export function formatDecimal(bytes: Buffer, scale: number): string | undefined {
  if (bytes.length === 0 || bytes.length > SIZE_MAX) return undefined
  const unscaled = BigInt.asIntN(8 * bytes.length, BigInt(`0x${bytes.toString('hex')}`))
  if (scale === 0) return String(unscaled)
  if (scale < 0 || scale > SIZE_MAX) return `${unscaled}e${-scale}`
  const digits = String(unscaled < 0n ? -unscaled : unscaled).padStart(scale + 1, '0')
  return `${unscaled < 0n ? '-' : ''}${digits.slice(0, -scale)}.${digits.slice(-scale)}`
}

export function parseDecimal(text: unknown, precision: number, scale: number, size: number | undefined): Buffer | undefined {
  const unscaled = scaledInteger(text, scale)
  return unscaled === undefined || String(unscaled).replace('-', '').length > precision ? undefined : twosComplement(unscaled, size)
}

/** A `big-decimal` contains the unscaled value as Avro `bytes`, followed by the scale as an `int`. */
export function formatBigDecimal(bytes: Buffer): string | undefined {
  const tap = new Tap(bytes)
  const [unscaled, scale] = [tap.readBytes(), tap.readLong()]
  return unscaled !== undefined && tap.pos === bytes.length && scale === (scale | 0) ? formatDecimal(unscaled, scale) : undefined
}

export function parseBigDecimal(text: unknown): Buffer | undefined {
  const decimal = decimalOf(text)
  const bytes = decimal && twosComplement(decimal.unscaled)
  if (decimal === undefined || bytes === undefined) return undefined
  const tap = new Tap(Buffer.alloc(bytes.length + 2 * INT_BYTES_MAX))
  tap.writeBytes(bytes)
  tap.writeLong(decimal.scale)
  return tap.buf.subarray(0, tap.pos)
}

/** The number multiplied by 10 to the power of `scale`, if that is an integer. */
export function scaledInteger(text: unknown, scale: number): bigint | undefined {
  const decimal = decimalOf(text)
  if (decimal === undefined || Math.abs(scale - decimal.scale) > DIGITS_MAX) return undefined
  const factor = 10n ** BigInt(Math.abs(scale - decimal.scale))
  if (scale >= decimal.scale) return decimal.unscaled * factor
  return decimal.unscaled % factor === 0n ? decimal.unscaled / factor : undefined
}

function decimalOf(text: unknown): { readonly unscaled: bigint; readonly scale: number } | undefined {
  if (typeof text !== 'string' || text.length > DIGITS_MAX) return undefined
  const [, integer, fraction = '', exponent = '0'] = /^(-?\d+)(?:\.(\d+))?(?:e([+-]?\d+))?$/i.exec(text) ?? []
  const scale = fraction.length - Number(exponent)
  return integer !== undefined && scale === (scale | 0) ? { unscaled: BigInt(integer + fraction), scale } : undefined
}

function twosComplement(value: bigint, size = ((value < 0n ? ~value : value).toString(2).length >> 3) + 1): Buffer | undefined {
  if (size > SIZE_MAX) return undefined
  const hex = BigInt.asUintN(8 * size, value).toString(16)
  return Buffer.from(hex.padStart(2 * size, '0'), 'hex')
}
