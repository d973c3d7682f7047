/** WebAssembly instructions as nested expressions. All values are unsigned 32-bit integers, and comparisons yield 0 or 1. */
import { signed, TYPE } from '../bytes/wasm-encoding.ts'

export type Code = readonly number[]
/** An expression, or a non-negative constant. */
type Value = Code | number
/** The expression that reads a parameter or local variable. */
export type Local = readonly [opcode: number, index: number]

const OP = { loop: 0x03, if: 0x04, else: 0x05, end: 0x0b, brIf: 0x0d, return: 0x0f, select: 0x1b, get: 0x20, set: 0x21, const: 0x41 }
const WORD64 = { load: 0x29, store: 0x37 }
const UNALIGNED = 0

function push(...values: readonly Value[]): Code {
  return values.flatMap((value) => (typeof value === 'number' ? [OP.const, ...signed(value)] : value))
}

type Operator = (left: Value, right: Value) => Code

function operator(opcode: number): Operator {
  return (left, right) => [...push(left, right), opcode]
}

export const equal: Operator = operator(0x46)
export const less: Operator = operator(0x49)
export const greater: Operator = operator(0x4b)
export const atLeast: Operator = operator(0x4f)
export const add: Operator = operator(0x6a)
export const subtract: Operator = operator(0x6b)
export const multiply: Operator = operator(0x6c)
export const and: Operator = operator(0x71)
export const or: Operator = operator(0x72)
export const shiftLeft: Operator = operator(0x74)
export const shiftRight: Operator = operator(0x76)

const LOAD = { 1: 0x2d, 2: 0x2f, 4: 0x28 }

/** Reads a little-endian integer at `address + offset`. */
export function load(bytes: keyof typeof LOAD, address: Value, offset = 0): Code {
  return [...push(address), LOAD[bytes], UNALIGNED, offset]
}

/** Copies 16 bytes from `from + offset` to `to + offset`. It uses no vector instructions, which some virtual CPUs lack. */
export function copy16(to: Value, from: Value, offset = 0): Code {
  const read = (at: number): Code => [...push(to, from), WORD64.load, UNALIGNED, at]
  return [...read(offset + 8), ...read(offset), WORD64.store, UNALIGNED, offset, WORD64.store, UNALIGNED, offset + 8]
}

export function local(index: number): Local {
  return [OP.get, index]
}

export function set([, index]: Local, value: Value): Code {
  return [...push(value), OP.set, index]
}

export function increase(variable: Local, by: Value): Code {
  return set(variable, add(variable, by))
}

/** Like `condition ? ifTrue : ifFalse`, but evaluates both values and does not branch. */
export function select(condition: Code, ifTrue: Value, ifFalse: Value): Code {
  return [...push(ifTrue, ifFalse, condition), OP.select]
}

export function when(condition: Code, body: readonly Code[], otherwise: readonly Code[] = []): Code {
  return [...condition, OP.if, TYPE.noResult, ...body.flat(), OP.else, ...otherwise.flat(), OP.end]
}

export function doWhile(body: readonly Code[], condition: Code): Code {
  return [OP.loop, TYPE.noResult, ...body.flat(), ...condition, OP.brIf, 0, OP.end]
}

export function returnValue(value: Value): Code {
  return [...push(value), OP.return]
}

/** The body of a function that has `localCount` variables after its parameters. */
export function functionBody(localCount: number, statements: readonly Code[]): Code {
  return [1, localCount, TYPE.i32, ...statements.flat(), OP.end]
}
