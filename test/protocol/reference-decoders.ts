/** Byte-by-byte decoders of LZ4 and Snappy blocks. Each returns `before` followed by the output, or undefined for an invalid block. */

class Decoding {
  readonly output: number[] = []
  readonly #input: number[]

  constructor(block: Buffer) {
    this.#input = [...block].reverse()
  }

  get isDone(): boolean {
    return this.#input.length === 0
  }

  /** Reads a little-endian integer. */
  read(bytes = 1): number {
    if (bytes > this.#input.length) throw new RangeError('the block is cut off')
    return bytes === 0 ? 0 : (this.#input.pop() as number) + 256 * this.read(bytes - 1)
  }

  literal(length: number): void {
    for (let at = 0; at < length; at++) this.output.push(this.read())
  }

  match(distance: number, length: number): void {
    if (distance === 0 || distance > this.output.length) throw new RangeError('the distance is invalid')
    for (let at = 0; at < length; at++) this.output.push(this.output.at(-distance) as number)
  }
}

function decode(block: Buffer, before: Buffer, run: (decoding: Decoding) => void): Buffer | undefined {
  const decoding = new Decoding(block)
  try {
    run(decoding)
    return Buffer.concat([before, Buffer.from(decoding.output)])
  } catch (error) {
    if (error instanceof RangeError) return undefined
    throw error
  }
}

export function referenceLz4(block: Buffer, before: Buffer, isLinked: boolean): Buffer | undefined {
  return decode(block, isLinked ? Buffer.alloc(0) : before, (decoding) => {
    const lengthOf = (nibble: number): number => {
      let length = nibble
      for (let extra = nibble === 15 ? 255 : 0; extra === 255; length += extra) extra = decoding.read()
      return length
    }
    if (isLinked) decoding.output.push(...before)
    while (!decoding.isDone) {
      const token = decoding.read()
      decoding.literal(lengthOf(token >> 4))
      if (!decoding.isDone) decoding.match(decoding.read(2), lengthOf(token & 15) + 4)
    }
  })
}

export function referenceSnappy(block: Buffer, before: Buffer): Buffer | undefined {
  return decode(block, before, (decoding) => {
    let total = 0
    for (let factor = 1, byte = 0x80; byte >= 0x80; factor *= 128) {
      if (factor > 128 ** 4) throw new RangeError('the length is too long')
      byte = decoding.read()
      total += (byte & 0x7f) * factor
    }
    while (!decoding.isDone) {
      const tag = decoding.read()
      const [kind, upper] = [tag & 3, tag >> 2]
      if (kind === 0) decoding.literal((upper < 60 ? upper : decoding.read(upper - 59)) + 1)
      else if (kind === 1) decoding.match((tag >> 5) * 256 + decoding.read(), (upper & 7) + 4)
      else decoding.match(decoding.read(kind === 2 ? 2 : 4), upper + 1)
    }
    if (decoding.output.length !== total) throw new RangeError('the length is wrong')
  })
}
