/**
 * Cryptographically secure random bytes. Reads `/dev/urandom` where it exists, because loading `node:crypto` would add about 5% to a node's
 * startup time.
 */
import fs from 'node:fs'

const SOURCE = '/dev/urandom'

/** Small requests share one read, which takes four system calls. */
const POOL_BYTES = 4096

let pool: Buffer = Buffer.alloc(0)
let usedBytes = 0

export function randomBytes(count: number): Buffer {
  if (count > POOL_BYTES) return generate(count)
  if (usedBytes + count > pool.length) [pool, usedBytes] = [generate(POOL_BYTES), 0]
  const bytes = Buffer.alloc(count)
  for (let at = 0; at < count; at++, usedBytes++) {
    bytes[at] = pool[usedBytes] as number
    pool[usedBytes] = 0
  }
  return bytes
}

function generate(count: number): Buffer {
  return readSource(count) ?? process.getBuiltinModule('node:crypto').randomBytes(count)
}

/**
 * Reads `count` bytes from `/dev/urandom`. Returns undefined if the device does not exist, as on Windows, or no file descriptor is
 * available.
 */
function readSource(count: number): Buffer | undefined {
  const bytes = Buffer.alloc(count)
  try {
    const file = fs.openSync(SOURCE, 'r')
    try {
      return fs.fstatSync(file).isCharacterDevice() && fs.readSync(file, bytes) === count ? bytes : undefined
    } finally {
      fs.closeSync(file)
    }
  } catch {
    return undefined
  }
}
