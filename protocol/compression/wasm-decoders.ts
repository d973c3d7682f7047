/**
 * Decoders for LZ4 and Snappy blocks, as a WebAssembly module.
 *
 * Mispredicted branches dominate the cost of decoding. The decoders therefore copy at least 16 bytes regardless of the length, and let the
 * next copy overwrite the excess. Short copies may also precede their bounds check, so each area of the memory is followed by padding.
 */
import { thrownMessage } from '../../runtime/identity.ts'
import { EXPORT, instantiate, name, PREAMBLE, SECTION, section, sized, TYPE } from '../bytes/wasm-encoding.ts'
import { TidemarkError } from '../errors.ts'
import {
  add,
  and,
  atLeast,
  type Code,
  copy16,
  doWhile,
  equal,
  functionBody,
  greater,
  increase,
  less,
  load,
  local,
  multiply,
  or,
  returnValue,
  select,
  set,
  shiftLeft,
  shiftRight,
  subtract,
  when,
} from './wasm-instructions.ts'

export const PAGE_BYTES: number = 64 * 1024

/** The result for a block that is empty or malformed, or whose output does not fit. */
export const FAILED = 0

/**
 * Decodes the block in `[input, inputEnd)` to `[output, outputEnd)`, and returns the address after its output, or `FAILED`. Matches may
 * refer back as far as the address `history`.
 */
type BlockDecoder = (input: number, inputEnd: number, output: number, outputEnd: number, history: number) => number

export interface Decoders {
  /** Returns the memory, grown to at least that size. Pages become resident on their first use. */
  memoryOf(bytes: number): Buffer
  readonly lz4: BlockDecoder
  readonly snappy: BlockDecoder
}

type Exports = Pick<Decoders, 'lz4' | 'snappy'> & { readonly memory: { readonly buffer: ArrayBuffer; grow(pages: number): void } }

const PARAMETERS = [local(0), local(1), local(2), local(3), local(4)] as const
const VARIABLES = [local(5), local(6), local(7), local(8), local(9), local(10), local(11)] as const
const [input, inputEnd, output, outputEnd, history] = PARAMETERS
const [tag, kind, length, extra, distance, from, to] = VARIABLES

export function openDecoders(): Decoders {
  const bodies = [lz4Block(), snappyBlock()].flatMap((statements) => sized(functionBody(VARIABLES.length, statements)))
  const bytes = Uint8Array.from([
    ...PREAMBLE,
    ...section(SECTION.type, [1, TYPE.func, ...sized(PARAMETERS.map(() => TYPE.i32)), 1, TYPE.i32]),
    ...section(SECTION.function, [2, 0, 0]),
    ...section(SECTION.memory, [1, 0, 0]),
    ...section(SECTION.export, [3, ...name('memory'), EXPORT.memory, 0, ...name('lz4'), EXPORT.func, 0, ...name('snappy'), EXPORT.func, 1]),
    ...section(SECTION.code, [2, ...bodies]),
  ])
  const { memory, lz4, snappy } = orInternalError(() => instantiate(bytes) as Exports)
  let view = Buffer.from(memory.buffer)
  const memoryOf = (size: number): Buffer => {
    if (size <= view.length) return view
    orInternalError(() => memory.grow(Math.ceil((size - view.length) / PAGE_BYTES)))
    view = Buffer.from(memory.buffer)
    return view
  }
  return { memoryOf, lz4, snappy }
}

/** A lack of memory must not be mistaken for corrupt data. */
function orInternalError<Result>(allocate: () => Result): Result {
  try {
    return allocate()
  } catch (cause) {
    throw new TidemarkError('INTERNAL', `cannot allocate the memory to decompress a batch: ${thrownMessage(cause)}`, { cause })
  }
}

function lz4Block(): Code[] {
  const literals = [
    set(tag, load(1, input)),
    increase(input, 1),
    set(length, shiftRight(tag, 4)),
    when(
      equal(length, 15),
      [lz4LengthBytes(), failIfLiteralOverruns(), set(from, input), ...copy()],
      [copy16(output, input), increase(output, length)],
    ),
    increase(input, length),
  ]
  const match = [
    set(distance, load(2, input)),
    // One additional length byte is common, so it is read without a branch. `kind` is 1 if it is present.
    set(kind, shiftRight(add(and(tag, 15), 1), 4)),
    set(extra, multiply(load(1, input, 2), kind)),
    set(length, add(add(and(tag, 15), 4), extra)),
    increase(input, add(kind, 2)),
    when(equal(extra, 255), [lz4LengthBytes()]),
    failIf(isDistanceInvalid()),
    set(from, subtract(output, distance)),
    ...copy(),
  ]
  return [doWhile([...literals, when(atLeast(input, inputEnd), finish()), ...match], less(input, inputEnd)), ...finish()]
}

/** Adds bytes to `length`, up to the first that is not 255. The size of the input keeps the sum below 2^31. */
function lz4LengthBytes(): Code {
  const step = [failIf(atLeast(input, inputEnd)), set(extra, load(1, input)), increase(input, 1), increase(length, extra)]
  return doWhile(step, equal(extra, 255))
}

/** The low two bits of a tag are its kind: 0 for a literal, and 1, 2 or 3 for a match with a distance of 11, 16 or 32 bits. */
function snappyBlock(): Code[] {
  const longLiteral = [
    set(extra, subtract(length, 60)),
    // Keep the low `extra` bytes of the word.
    set(length, and(load(4, input), shiftRight(subtract(0, 1), subtract(32, shiftLeft(extra, 3))))),
    increase(input, extra),
    failIf(greater(length, inputEnd)),
    increase(length, 1),
    failIfLiteralOverruns(),
  ]
  const shortDistance = or(shiftLeft(shiftRight(tag, 5), 8), and(distance, 0xff))
  const element = [
    set(tag, load(1, input)),
    increase(input, 1),
    set(kind, and(tag, 3)),
    set(length, add(shiftRight(tag, 2), 1)),
    set(distance, load(2, input)),
    when(equal(and(tag, 0xf3), 0xf0), longLiteral),
    when(equal(kind, 3), [set(distance, load(4, input)), increase(input, 1)]),
    set(distance, select(equal(kind, 1), shortDistance, distance)),
    failIf(multiply(kind, isDistanceInvalid())),
    set(from, select(kind, subtract(output, distance), input)),
    increase(input, select(kind, kind, length)),
    set(length, select(equal(kind, 1), add(and(shiftRight(tag, 2), 7), 4), length)),
    ...copy(),
  ]
  return [doWhile(element, less(input, inputEnd)), ...finish()]
}

/** Appends `length` bytes, starting at `from`, to the output. If the ranges overlap, the pattern repeats. */
function copy(): Code[] {
  const gap = subtract(to, from)
  const copy32 = [copy16(to, from), copy16(to, from, 16)]
  return [
    set(to, output),
    increase(output, length),
    failIf(greater(output, outputEnd)),
    // Double a short pattern until 16 bytes no longer overlap their source.
    when(less(gap, 16), [doWhile([copy16(to, from), increase(to, gap)], less(gap, 16))]),
    ...copy32,
    when(greater(length, 32), [doWhile([increase(to, 32), increase(from, 32), ...copy32], less(add(to, 32), output))]),
  ]
}

/** The subtraction wraps around for a distance of 0, which is invalid too. */
function isDistanceInvalid(): Code {
  return atLeast(subtract(distance, 1), subtract(output, history))
}

function failIfLiteralOverruns(): Code {
  return failIf(greater(add(input, length), inputEnd))
}

function finish(): Code[] {
  return [failIf(or(greater(input, inputEnd), greater(output, outputEnd))), returnValue(output)]
}

function failIf(condition: Code): Code {
  return when(condition, [returnValue(FAILED)])
}
