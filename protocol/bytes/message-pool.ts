/**
 * Reuses the memory into which a node receives large messages.
 *
 * A message with batches stays in the tail cache for so long that only a full garbage collection would free it. A pooled message counts its
 * holders instead: its receiver, the tail cache and each `Loan`. It returns to the pool when the last one releases it. A holder that never
 * does is harmless, because the garbage collector then frees the message.
 *
 * Returning a message detaches all its views, so stale code sees an empty buffer and never another message. That does not protect pending
 * I/O, which has the address of the memory. A holder may therefore release a message only after its writes have completed.
 */

/** Smaller messages are cheap, because Node.js cuts them from a shared allocation. */
const MESSAGE_BYTES_MIN = 32 * 1024

const POOL_BYTES_MAX = 16 * 1024 * 1024
const POOL_COUNT_MAX = 64

/** New memory is rounded up to one of this many sizes between two powers of two, so that it fits later messages of a similar size. */
const SIZE_STEPS = 16

/** The most memory that a message may take, relative to its size. */
const SLACK_MAX = 1.25

interface Message {
  readonly memory: ArrayBuffer
  holderCount: number
  isHeldByReceiver: boolean
}

const messages = new WeakMap<ArrayBufferLike, Message>()

/** The unused memory, most recently returned last. */
const pool: ArrayBuffer[] = []
let poolBytes = 0

/** Returns uninitialized memory for a message, which the caller holds until `releaseMessage`. */
export function allocateMessage(bytes: number): Buffer {
  if (bytes < MESSAGE_BYTES_MIN || bytes > POOL_BYTES_MAX) return Buffer.allocUnsafe(bytes)
  const at = pool.findLastIndex(({ byteLength }) => byteLength >= bytes && byteLength <= bytes * SLACK_MAX)
  const step = 2 ** Math.floor(Math.log2(bytes)) / SIZE_STEPS
  const memory = at >= 0 ? takeFromPool(at) : Buffer.allocUnsafeSlow(Math.ceil(bytes / step) * step).buffer
  messages.set(memory, { memory, holderCount: 1, isHeldByReceiver: true })
  return Buffer.from(memory, 0, bytes)
}

/** Ends the receiver's use of the whole message that `part` is a view of. Ignores other buffers and repeated calls. */
export function releaseMessage(part: Buffer): void {
  const message = messages.get(part.buffer)
  if (message?.isHeldByReceiver !== true) return
  message.isHeldByReceiver = false
  release(message)
}

/** Leaves a message to the garbage collector, because its last use will not be known. */
export function neverReuse(memory: ArrayBufferLike): void {
  const message = messages.get(memory)
  if (message !== undefined) message.holderCount = Number.POSITIVE_INFINITY
}

/** Holds messages until `end`. It can be used again afterwards. */
export class Loan {
  #messages: Message[] = []

  /** Ignores memory that is not a pooled message. */
  add(memory: ArrayBufferLike): void {
    const message = messages.get(memory)
    if (message === undefined || message === this.#messages.at(-1)) return
    message.holderCount++
    this.#messages.push(message)
  }

  end(): void {
    if (this.#messages.length === 0) return
    for (const message of this.#messages) release(message)
    this.#messages = []
  }
}

function release(message: Message): void {
  if (--message.holderCount > 0) return
  const { memory } = message
  messages.delete(memory)
  poolBytes += memory.byteLength
  // A transfer of the whole buffer moves its memory without copying it.
  pool.push(memory.transfer())
  while (poolBytes > POOL_BYTES_MAX || pool.length > POOL_COUNT_MAX) takeFromPool(0).transfer(0)
}

function takeFromPool(at: number): ArrayBuffer {
  const memory = pool.splice(at, 1)[0] as ArrayBuffer
  poolBytes -= memory.byteLength
  return memory
}
