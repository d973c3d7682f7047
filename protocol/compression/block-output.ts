/** Decodes the blocks of one LZ4 or Snappy stream into the memory of the WebAssembly decoders, which the next stream reuses. */
import { corruptStream } from './compression-codec.ts'
import { type Decoders, FAILED, openDecoders, PAGE_BYTES } from './wasm-decoders.ts'

/** WebAssembly memory cannot shrink, so an instance that has grown beyond this size is not reused. */
const REUSED_BYTES_MAX = 16 * 1024 * 1024

let reused: Decoders | undefined

/** The memory holds the current block at address 0, and then the output. A page of padding follows each. */
export class BlockOutput {
  readonly #decoders: Decoders
  readonly #start: number
  #end: number

  /** `inputBytes` is the size of the largest block, or more. */
  constructor(inputBytes: number) {
    reused ??= openDecoders()
    this.#decoders = reused
    this.#start = this.#end = inputBytes + PAGE_BYTES
  }

  get length(): number {
    return this.#end - this.#start
  }

  /** Valid only until the next block is added, or another stream is decoded. */
  get bytes(): Buffer {
    return this.#reserve(0).subarray(this.#start, this.#end)
  }

  append(bytes: Uint8Array): void {
    this.#reserve(bytes.length).set(bytes, this.#end)
    this.#end += bytes.length
  }

  /** Appends at most `maxBytes`. Only a linked block may refer to the earlier output. Throws `CORRUPT_BATCH` for an invalid block. */
  decode(name: 'lz4' | 'snappy', block: Uint8Array, maxBytes: number, isLinked = false): void {
    if (block.length === 0) return
    this.#reserve(maxBytes).set(block)
    const end = this.#decoders[name](0, block.length, this.#end, this.#end + maxBytes, isLinked ? this.#start : this.#end) >>> 0
    if (end === FAILED) throw corruptStream(name, `a block is malformed, or holds more than ${maxBytes} bytes`)
    this.#end = end
  }

  /** Returns the whole memory, with room for that much more output. */
  #reserve(bytes: number): Buffer {
    const needed = this.#end + bytes + PAGE_BYTES
    if (needed > REUSED_BYTES_MAX) reused = undefined
    return this.#decoders.memoryOf(needed)
  }
}
