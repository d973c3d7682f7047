/** The binary format of WebAssembly, for the modules that are assembled at run time. */

/** Declared here because the WebAssembly types are part of the DOM library, not of Node's types. */
declare const WebAssembly: {
  readonly Module: new (bytes: Uint8Array) => object
  readonly Instance: new (module: object) => { readonly exports: unknown }
}

/** The magic number and the format version. */
export const PREAMBLE: readonly number[] = [0x00, 0x61, 0x73, 0x6d, 0x01, 0x00, 0x00, 0x00]
export const TYPE = { i32: 0x7f, func: 0x60, noResult: 0x40 }
export const SECTION = { type: 1, function: 3, memory: 5, export: 7, code: 10 }
export const EXPORT = { func: 0, memory: 2 }

/** Compiles a module that has no imports, and returns its exports. */
export function instantiate(bytes: Uint8Array): unknown {
  return new WebAssembly.Instance(new WebAssembly.Module(bytes)).exports
}

export function section(id: number, content: readonly number[]): number[] {
  return [id, ...sized(content)]
}

export function sized(content: readonly number[]): number[] {
  return [...unsigned(content.length), ...content]
}

export function name(text: string): number[] {
  return sized([...Buffer.from(text, 'latin1')])
}

/** Encodes an integer as unsigned LEB128, WebAssembly's variable-length format. */
export function unsigned(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...unsigned(value >>> 7)]
}

/** Encodes a non-negative integer as signed LEB128. Bit 6 of the last byte is the sign, so it must be clear. */
export function signed(value: number): number[] {
  return value < 0x40 ? [value] : [(value & 0x7f) | 0x80, ...signed(value >>> 7)]
}
