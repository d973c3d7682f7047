/**
 * CRC-32C (Castagnoli), the checksum of record batches.
 *
 * Uses slicing-by-16. Whole 16-byte blocks are processed by a WebAssembly function that is instantiated on first use (`crc32c-module.ts`);
 * the remaining bytes are processed in JavaScript.
 *
 * Throughput in MB/s on a 2-core machine with Node 24, for inputs of 64 B, 256 B, 1 KiB, 4 KiB and 1 MiB, including the copy into
 * WebAssembly memory:
 *
 * ```
 * JavaScript, slicing by 8      960   810   840   840   840
 * JavaScript, slicing by 16    1110  1340  1390  1420  1430
 * WebAssembly, slicing by 16    850  1950  2840  3300  3560
 * ```
 * To measure it, run `scripts/bench/codec.ts`.
 */
import { instantiate } from '../bytes/wasm-encoding.ts'
import { CRC_BLOCK_BYTES, CRC_TABLE_COUNT, CRC_WINDOW_AT, crcModule } from './crc32c-module.ts'

/** The generator 0x1EDC6F41 with its bits reversed. */
const POLYNOMIAL = 0x82f63b78

const BYTE_VALUES = 256

interface BlockLoop {
  /** The input buffer in WebAssembly memory. */
  readonly window: Uint8Array
  /** Updates the CRC register with `window[0, length)`. `length` must be a multiple of the block size. */
  run(register: number, length: number): number
}

let blockLoop: BlockLoop | undefined

/** An external CRC-32C implementation. `seed` is the checksum of the preceding data. */
type Crc32c = (bytes: Uint8Array, seed?: number) => number

/**
 * The minimum input size for the native implementation. The overhead of a native call equals the cost of checksumming a few hundred bytes.
 */
const NATIVE_BYTES_MIN = 1024

let native: Crc32c | undefined

/** Uses `implementation` for large inputs. Only nodes do this, because clients load no native code. */
export function useNativeCrc32c(implementation: Crc32c | undefined): void {
  native = implementation
}

/** The standard byte-wise CRC table, used for the bytes after the last whole block. */
const BYTE_TABLE = makeByteTable()

/** The unsigned checksum of `bytes[start, end)`. `seed` is the checksum of the preceding data. */
export function crc32c(bytes: Uint8Array, start = 0, end: number = bytes.length, seed = 0): number {
  if (native !== undefined && end - start >= NATIVE_BYTES_MIN) return native(bytes.subarray(start, end), seed)
  let register = ~seed
  let at = start
  const blocksEnd = end - ((end - start) & (CRC_BLOCK_BYTES - 1))
  if (at < blocksEnd) {
    blockLoop ??= openBlockLoop()
    const { window, run } = blockLoop
    while (at < blocksEnd) {
      const length = Math.min(window.length, blocksEnd - at)
      window.set(bytes.subarray(at, at + length))
      register = run(register, length)
      at += length
    }
  }
  for (; at < end; at++) register = (register >>> 8) ^ (BYTE_TABLE[(register ^ (bytes[at] as number)) & 0xff] as number)
  return ~register >>> 0
}

function openBlockLoop(): BlockLoop {
  const { memory, run } = instantiate(crcModule()) as { memory: { buffer: ArrayBuffer }; run: BlockLoop['run'] }
  const tables = new Int32Array(memory.buffer, 0, CRC_TABLE_COUNT * BYTE_VALUES)
  tables.set(BYTE_TABLE)
  // Each table is the previous one advanced by one zero byte.
  for (let at = BYTE_VALUES; at < tables.length; at++) {
    const previous = tables[at - BYTE_VALUES] as number
    tables[at] = (previous >>> 8) ^ (BYTE_TABLE[previous & 0xff] as number)
  }
  return { window: new Uint8Array(memory.buffer, CRC_WINDOW_AT), run }
}

function makeByteTable(): Int32Array {
  const table = new Int32Array(BYTE_VALUES)
  for (let byte = 0; byte < BYTE_VALUES; byte++) {
    let register = byte
    for (let bit = 0; bit < 8; bit++) register = register & 1 ? (register >>> 1) ^ POLYNOMIAL : register >>> 1
    table[byte] = register
  }
  return table
}
