/** Declares the parts of avsc that this folder uses: its cursor and its primitive types. The package's own declarations omit their internals. */
import types from 'avsc/lib/types.js'
import utils from 'avsc/lib/utils.js'

/** A cursor. Reading or writing beyond the end of the buffer only advances `pos`. */
export interface Tap {
  buf: Buffer
  pos: number
  readBoolean(): boolean
  readInt(): number
  readLong(): number
  readString(): string
  /** These two return undefined beyond the end of the buffer. */
  readBytes(): Buffer | undefined
  readFixed(size: number): Buffer | undefined
  writeLong(value: number): void
  writeString(value: string): void
  writeBytes(value: Buffer): void
  writeFixed(value: Buffer): void
  unpackLongBytes(): Buffer
  packLongBytes(bytes: Buffer): void
}

export interface Type {
  readonly typeName: string
  /** The full name of a record, enum or fixed type. */
  readonly name?: string | undefined
  /** Full names. */
  readonly aliases?: string[] | undefined
  /** The name of the type within a union. */
  readonly branchName: string
  /** Whether the value is valid, regardless of the values that it contains. */
  _check(value: unknown): boolean
  _read(tap: Tap): unknown
  _write(tap: Tap, value: unknown): void
}

export interface Avsc {
  /** The kind of JavaScript value that represents the type. */
  getTypeBucket(type: Type): string
  getValueBucket(value: unknown): string
  readonly builtins: Record<`${'Null' | 'Boolean' | 'Int' | 'Long' | 'Float' | 'Double' | 'Bytes' | 'String'}Type`, new () => Type>
}

export const avsc = types as Avsc
export const Tap = (utils as { Tap: new (buffer: Buffer, position?: number) => Tap }).Tap
