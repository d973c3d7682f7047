/** The interface of a fuzz target: a decoder, its seed inputs, and the errors that it may throw. */
import type { Chance } from '../support/random.ts'
import { TidemarkError } from '../../protocol/errors.ts'

export interface Target {
  readonly name: string
  /** Describes what is decoded, and by which code. */
  readonly what: string
  /** The target runs a whole partition, client or node on the input. Such targets are slow, so long runs give them fewer executions. */
  readonly isWhole?: boolean
  /** Valid inputs, derived deterministically from the run's `seed`. The first executions use them unchanged, and later ones mutate them. */
  seeds(seed: number): readonly Buffer[] | Promise<readonly Buffer[]>
  /**
   * Decodes the input and, if there is an encoder, checks the round trip. Any error that `isTyped` rejects is a finding. Running an input
   * twice must have the same effect.
   */
  run(input: Buffer): unknown
  /** Repairs the checksum of a mutated input. Applied to every second input, or every fourth if the target has `fresh`. */
  mend?(input: Buffer): Buffer
  /**
   * Generates a new valid input, for targets whose mutated inputs rarely pass the decoder. Used for every second execution, or every fourth
   * if the target has `mend`.
   */
  fresh?(chance: Chance): Buffer
  /** Output bytes that the decoder may allocate regardless of the input size. */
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

/** INTERNAL indicates a bug, so no input may cause it. */
export function isTypedError(error: unknown): boolean {
  return TidemarkError.is(error) && error.code !== 'INTERNAL'
}

/** A violated property. */
export class Finding extends Error {
  override readonly name = 'Finding'
}

export function must(condition: unknown, what: string): asserts condition {
  if (!condition) throw new Finding(what)
}

/**
 * Recognizes the errors that the generated protobuf code throws for malformed bytes. Production callers wrap them; targets that call it
 * directly need this.
 */
export function isProtobufError(error: unknown): boolean {
  return (
    error instanceof Error &&
    /^(premature EOF|invalid (wire type|varint|tag|UTF8|end group tag)|illegal tag|maximum recursion depth|index out of range|Offset is outside the bounds of the DataView|Value is (larger|smaller) than|.*cant skip wire type)/i.test(
      error.message,
    )
  )
}
