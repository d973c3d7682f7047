/** The interface of a fuzz target: a decoder, its seed inputs, and the errors that it may throw. */
import type { Chance } from '../support/random.ts'
import { TidemarkError } from '../../protocol/errors.ts'

export interface Target {
  readonly name: string
  /** Describes what is decoded, and by which code. */
  readonly what: string
  /**
   * Whether the target runs a whole partition, client or node on the input. Such targets are slow, so long runs give them fewer executions.
   */
  readonly isWhole?: boolean
  /**
   * Returns valid inputs, derived deterministically from the run's `seed`. The first executions use them unchanged, and later ones mutate
   * them.
   */
  seeds(seed: number): readonly Buffer[] | Promise<readonly Buffer[]>
  /**
   * Decodes the input and, if there is an encoder, checks the round trip. A thrown error counts as a bug unless `isTyped` returns true for
   * it. Running an input again must give the same result.
   */
  run(input: Buffer): unknown
  /** Repairs the checksum of a mutated input. Applied to every second input, or every fourth if the target has `fresh`. */
  repair?(input: Buffer): Buffer
  /**
   * Generates a new valid input, for targets whose mutated inputs rarely pass the decoder. Used for every second execution, or every fourth
   * if the target has `repair`.
   */
  fresh?(chance: Chance): Buffer
  /**
   * Output size that the decoder may produce regardless of the input size. It is added to the input size when the memory limits are
   * computed.
   */
  readonly outputBytesMax?: number
  /** Heap bytes allowed per input byte. Default: `HEAP_PER_BYTE`. */
  readonly heapPerByte?: number
  /** Relative share of the executions in a run over all targets. Default: 1; lower for slow targets. */
  readonly weight?: number
  /** Number of concurrent executions. Above 1, time and memory are not measured per execution. */
  readonly concurrency?: number
  /** Whether an error is an expected rejection. Default: any `TidemarkError` except INTERNAL. */
  isTyped?(error: unknown): boolean
  /** Additional statistics for the report. */
  figures?(): Readonly<Record<string, string | number>>
  open?(): Promise<void>
  close?(): Promise<void>
}

/** Whether an error is a valid rejection of bad input: any `TidemarkError` except INTERNAL, which indicates a bug. */
export function isTypedError(error: unknown): boolean {
  return TidemarkError.is(error) && error.code !== 'INTERNAL'
}

/** The error thrown when an input violates a property that the fuzzer checks. */
export class Finding extends Error {
  override readonly name = 'Finding'
}

export function must(condition: unknown, what: string): asserts condition {
  if (!condition) throw new Finding(what)
}

/**
 * Whether an error is one that the generated protobuf decoders throw for malformed bytes. Production code wraps these errors, so only
 * targets that call a generated decoder directly see them.
 */
export function isProtobufError(error: unknown): boolean {
  return (
    error instanceof Error &&
    /^(premature EOF|invalid (wire type|varint|tag|UTF8|end group tag)|illegal tag|maximum recursion depth|index out of range|Offset is outside the bounds of the DataView|Value is (larger|smaller) than|.*cant skip wire type)/i.test(
      error.message,
    )
  )
}
