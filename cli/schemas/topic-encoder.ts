/** Encodes the records of a command with the subjects of their topic, and prints the warnings before the records are written. */
import type { Tidemark } from '../../client/index.ts'
import { LoadingCache } from '../../client/schemas/loading-cache.ts'
import { registryOf } from '../../client/schemas/registry.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { RecordContent } from '../../protocol/json/record-input.ts'
import { untilAborted } from '../../protocol/retry.ts'
import { checkLimits, loadFormat } from '../../schemas/formats.ts'
import type { SchemaId } from '../../schemas/framing.ts'
import { encodePayload } from '../../schemas/payload-encoding.ts'
import { type EncodedRecords, type EncoderOptions, encodeRecords, needsEncoding, requireSubjects } from '../../schemas/record-encoder.ts'
import { findSubjects, SUBJECTS_WAIT_MS } from '../../schemas/topic-subjects.ts'
import { note } from '../terminal/output.ts'
import { startStatusLine } from '../terminal/progress.ts'

export class TopicEncoder {
  /** The number of keys and values that have a subject, but were left unchanged. */
  unencodedCount = 0
  readonly #options: EncoderOptions
  readonly #status = startStatusLine()

  private constructor(options: EncoderOptions) {
    this.#options = options
  }

  static async open(
    tm: Tidemark,
    topic: string,
    flags: { readonly encode?: boolean; readonly message?: string; readonly registry?: string },
  ): Promise<TopicEncoder> {
    const { encode: isStrict = false, registry: url } = flags
    const registry = registryOf(tm, url === undefined ? undefined : { url })
    const lookup = findSubjects(registry, topic)
    const subjects = await (isStrict || url !== undefined
      ? lookup
      : untilAborted(lookup, AbortSignal.timeout(SUBJECTS_WAIT_MS)).catch(() => new TidemarkError('REGISTRY_UNAVAILABLE')))
    if (isStrict) requireSubjects(topic, subjects)
    const encoders = new LoadingCache(async (id: SchemaId) => {
      const source = await registry.sourceOf(id, { mode: 'WRITE' })
      checkLimits(source)
      return (await loadFormat(source.type)).jsonEncoder(source)
    })
    const encode: EncoderOptions['encode'] = async (id, inputs) => {
      const encoder = await encoders.get(id)
      return inputs.map((input) => encodePayload(encoder, input))
    }
    // The leader would refuse a whole batch, so stop at the invalid record. Without the list of subjects, leave the decision to it.
    const refuses = isStrict || (!TidemarkError.is(subjects) && needsEncoding([], subjects) && (await requiresSchema(tm, topic)))
    return new TopicEncoder({ topic, subjects, isWanted: refuses || (flags.message ?? url) !== undefined, isStrict: refuses, encode })
  }

  /** `firstNumber` is the position of the first record in the input, if the command writes several. */
  async encode<Content extends RecordContent>(records: readonly Content[], firstNumber?: number): Promise<EncodedRecords<Content>> {
    if (!needsEncoding(records, this.#options.subjects)) return { records, warnings: [] }
    const nameOf = (index: number): string => (firstNumber === undefined ? '' : `record ${firstNumber + index}: `)
    const { refusal, ...encoded } = await encodeRecords(records, this.#options)
    for (const { index, part, isEncoded, message } of encoded.warnings) {
      if (!isEncoded) this.unencodedCount++
      const effect = isEncoded
        ? ''
        : '; it is written unchanged, so consumers that expect a schema cannot read it; --encode encodes or refuses such records'
      this.#status.noteOnce(`${part} ${isEncoded}`, `warning: ${nameOf(index)}${message}${effect}`)
    }
    return { ...encoded, refusal: refusal && new TidemarkError(refusal.code, nameOf(encoded.records.length) + refusal.message) }
  }

  /** For a writer that cannot encode its records. */
  warnIfSubject(writer: string, parts: readonly ('key' | 'value')[] = ['value', 'key']): void {
    const { subjects } = this.#options
    const [name] = TidemarkError.is(subjects) ? [] : parts.flatMap((part) => subjects[part]?.name ?? [])
    if (name !== undefined)
      note(`warning: ${writer} does not encode with subject ${name}, so consumers that expect that schema cannot read its records`)
  }
}

/** False if the setting cannot be read. The write then reports a missing topic or schema. */
function requiresSchema({ admin }: Tidemark, topic: string): Promise<boolean> {
  return admin.describeTopic(topic).then(
    ({ configs }) => (configs['schema.required'] ?? 'none') !== 'none',
    () => false,
  )
}
