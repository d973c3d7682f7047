/**
 * Cryptographically secure random bytes. Reads `/dev/urandom` where it exists, because loading `node:crypto` would add about 5% to a node's
 * startup time.
 */
import fs from 'node:fs'

const SOURCE = '/dev/urandom'

export function randomBytes(count: number): Buffer {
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
