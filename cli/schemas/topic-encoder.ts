/** Encodes the records of a command with the subjects of their topic, and prints the warnings before the records are written. */
import { StoredMessage } from '../../client/consumer/messages.ts'
import type { Message, Tidemark } from '../../client/index.ts'
import { LoadingCache } from '../../client/schemas/loading-cache.ts'
import { registryOf } from '../../client/schemas/registry.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { RecordContent } from '../../protocol/json/record-input.ts'
import { untilAborted } from '../../protocol/retry.ts'
import { Lazy } from '../../runtime/lazy.ts'
import { checkLimits, loadFormat } from '../../schemas/formats.ts'
import type { SchemaId } from '../../schemas/framing.ts'
import { encodePayload } from '../../schemas/payload-encoding.ts'
import {
  type EncodedRecords,
  type EncoderOptions,
  encodeRecords,
  type Framing,
  framingOf,
  needsEncoding,
  type Part,
  requireSubjects,
} from '../../schemas/record-encoder.ts'
import { findSubjects, SUBJECTS_WAIT_MS } from '../../schemas/topic-subjects.ts'
import { startStatusLine } from '../terminal/progress.ts'

const FLAGS = { encode: '--encode', unchanged: '--no-encode' }
const NEWEST_WAIT_MS = 20_000

export class TopicEncoder {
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
    const isWanted =
      isStrict ||
      (flags.message ?? url) !== undefined ||
      (!TidemarkError.is(subjects) && needsEncoding([], subjects) && (await requiresSchema(tm, topic)))
    const framing = new Lazy(() => newestFraming(tm, topic))
    const newest = () => framing.load()
    return new TopicEncoder({ topic, subjects, survivesOutage: true, isWanted, tolerated: [], flags: FLAGS, newest, encode })
  }

  /** `firstNumber` is the position of the first record in the input, if the command writes several. */
  async encode<Content extends RecordContent>(records: readonly Content[], firstNumber?: number): Promise<EncodedRecords<Content>> {
    if (!needsEncoding(records, this.#options.subjects)) return { records, warnings: [] }
    const nameOf = (index: number): string => (firstNumber === undefined ? '' : `record ${firstNumber + index}: `)
    const { refusal, ...encoded } = await encodeRecords(records, this.#options)
    for (const { index, part, isEncoded, message } of encoded.warnings)
      this.#status.noteOnce(`${part} ${isEncoded}`, `warning: ${nameOf(index)}${message}${isEncoded ? '' : '; it is written unchanged'}`)
    return { ...encoded, refusal: refusal && new TidemarkError(refusal.code, nameOf(encoded.records.length) + refusal.message) }
  }

  /** Refuses a writer that cannot encode its records, if they have a subject. A topic whose newest record is plain does not use it. */
  async checkPlain(writer: string, parts: readonly Part[], remedy: string): Promise<void> {
    const { subjects, newest } = this.#options
    for (const part of parts) {
      const subject = TidemarkError.is(subjects) ? undefined : subjects[part]
      if (subject === undefined || (await newest().catch((): Framing => ({})))[part] === false) continue
      const problem = `${writer} does not encode with subject ${subject.name}, so consumers that expect that schema could not read its records`
      throw new TidemarkError('SERIALIZATION_FAILED', `${problem}; ${remedy}`, { outcome: 'failed' })
    }
  }
}

async function newestFraming(tm: Tidemark, topic: string): Promise<Framing> {
  let newest: Message<Buffer, Buffer> | undefined
  try {
    const signal = AbortSignal.timeout(NEWEST_WAIT_MS)
    for await (const message of tm.consumer(topic, { start: { last: 1 }, end: 'now', signal }))
      if (newest === undefined || message.timestamp > newest.timestamp) newest = message
    signal.throwIfAborted()
  } catch (caught) {
    const cause = TidemarkError.from(caught)
    // The write creates the topic, or reports that it is missing.
    if (cause.code === 'UNKNOWN_TOPIC') return {}
    const problem = `cannot tell whether the records of ${topic} use its subject: ${cause.message}; pass --encode or --no-encode`
    throw new TidemarkError(cause.code, problem, { cause, outcome: 'failed' })
  }
  return newest === undefined ? {} : framingOf({ key: newest.key, value: newest.value, headers: StoredMessage.headersOf(newest) })
}

/** False if the setting cannot be read. The write then reports a missing topic or schema. */
function requiresSchema({ admin }: Tidemark, topic: string): Promise<boolean> {
  return admin.describeTopic(topic).then(
    ({ configs }) => (configs['schema.required'] ?? 'none') !== 'none',
    () => false,
  )
}
