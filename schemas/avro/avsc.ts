/** Declares the parts of avsc that this folder uses. The package's own declarations omit its cursor and the methods that subclasses override. */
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
  writeLong(value: number): void
  unpackLongBytes(): Buffer
  packLongBytes(bytes: Buffer): void
}

export interface Type {
  readonly typeName: string
  /** The full name of a record, enum or fixed type. */
  readonly name: string | undefined
  readonly aliases: readonly string[] | undefined
  /** The name of the type within a union. */
  readonly branchName: string
  isValid(value: unknown): boolean
  _check(value: unknown): boolean
  _read(tap: Tap): unknown
  _write(tap: Tap, value: unknown): void
}

export interface Field {
  readonly name: string
  readonly aliases: readonly string[]
  readonly type: Type
}

export interface RecordBase extends Type {
  readonly fields: readonly Field[]
  readonly recordConstructor: new (...values: unknown[]) => object
  _createReader(): Type['_read']
  _createWriter(): Type['_write']
}

export interface UnionType extends Type {
  readonly types: readonly Type[]
  readonly _branchIndices: Readonly<Record<string, number>>
}

export interface ParseOptions {
  readonly registry: Record<string, Type>
  /** The enclosing namespace, which avsc updates as it descends. */
  readonly namespace?: string
  readonly noAnonymousTypes: boolean
  readonly omitRecordMethods: boolean
  typeHook(schema: unknown, options: ParseOptions): Type | undefined
}

export type TypeClass<Members = unknown> = new (schema: unknown, options: ParseOptions) => Type & Members

interface Avsc {
  readonly Type: { forSchema(schema: unknown, options: ParseOptions): Type }
  /** The kind of JavaScript value that represents the type. */
  getTypeBucket(type: Type): string
  readonly builtins: Record<`${'Null' | 'Boolean' | 'Int' | 'Long' | 'Float' | 'Double' | 'Bytes' | 'String'}Type`, TypeClass> & {
    readonly ArrayType: TypeClass<{ readonly itemsType: Type }>
    readonly MapType: TypeClass<{ readonly valuesType: Type }>
    readonly EnumType: TypeClass<{
      readonly symbols: readonly string[]
      readonly default: string | undefined
      readonly _indices: Readonly<Record<string, unknown>>
    }>
    readonly FixedType: TypeClass<{ readonly size: number }>
    readonly RecordType: TypeClass<RecordBase>
    readonly WrappedUnionType: TypeClass<UnionType>
    readonly UnwrappedUnionType: TypeClass<UnionType & { _getIndex(value: unknown): number | undefined }>
  }
}

export const avsc = types as Avsc
export const Tap = (utils as { Tap: new (buffer: Buffer, position?: number) => Tap }).Tap
