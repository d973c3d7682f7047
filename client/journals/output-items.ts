/** The items of an output stream, and the encoding of its chunks. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { OutputEvent } from '../../protocol/journals/output.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { describeType } from '../arguments.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { emptyWithJson } from '../json-form.ts'
import { parseJson, stringifyJson } from '../plain-json.ts'

/** The options of `output`. */
export interface OutputOptions {
  /** The `id` of the last item that you have received. Default: the beginning. */
  readonly from?: string | undefined
  /** Stops reading, with `CANCELLED`. */
  readonly signal?: AbortSignal | undefined
}

/**
 * An item of the output of a job or run. `chunk` is what was passed to `write`. After `retry`, discard the earlier chunks: all those of a
 * job, or those of the `step` of a run. `end` is the last item. To resume after an item, pass its `id` as `from`.
 */
export type OutputItem<Result = unknown> = { readonly id: string } & (
  | { readonly type: 'chunk'; readonly value: unknown; readonly step?: string }
  | { readonly type: 'retry'; readonly step?: string }
  | { readonly type: 'end'; readonly state: string; readonly reason: string; readonly result: Result | undefined }
)

const KNOWN: KnownOptions<OutputOptions> = { from: true, signal: true }

export function checkOutputOptions(options: OutputOptions): void {
  checkKnown(options, KNOWN, 'output')
}

export function itemOf(event: OutputEvent<unknown> & { readonly type: 'chunk' | 'retry' }): OutputItem<never> {
  const item = emptyWithJson<{ id: string; step?: string; type: 'chunk' | 'retry'; value?: unknown }>()
  item.id = event.id
  if (event.step !== '') item.step = event.step
  item.type = event.type
  if (event.type === 'chunk') item.value = parseJson(event.json)
  return item as OutputItem<never>
}

/** Throws `SERIALIZATION_FAILED`. `owner` names the job or run. */
export function encodeChunk(chunk: unknown, owner: string): string {
  try {
    const json = stringifyJson(chunk)
    if (json === undefined) throw new TidemarkError('SERIALIZATION_FAILED', `JSON cannot represent ${describeType(chunk)}`)
    return json
  } catch (cause) {
    throw new TidemarkError('SERIALIZATION_FAILED', `${owner}: a chunk cannot be stored: ${thrownMessage(cause)}`, {
      cause,
      outcome: 'failed',
    })
  }
}

/** A random number above 0 that identifies a lease. */
export function newLeaseToken(random: { bytes(count: number): Buffer }): number {
  return random.bytes(6).readUIntBE(0, 6) + 1
}
