/** Encodes the records of one request with the subjects of their topics, and keeps the warning for its response. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { SCHEMAS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import type { RecordContent } from '../../../protocol/json/record-input.ts'
import type { EncodedRecords, EncodingWarning, Part } from '../../../schemas/record-encoder.ts'
import type { Access } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import type { Exchange } from './exchange.ts'
import { flagOf, valuesOf } from './query.ts'

const PARTS: Readonly<Record<'none' | 'both' | Part, readonly Part[]>> = {
  none: [],
  key: ['key'],
  value: ['value'],
  both: ['key', 'value'],
}

export class RequestEncoding {
  readonly #broker: Broker
  readonly #access: Access
  /** The query parameter `encode`. */
  readonly #mode: boolean | undefined
  #first: EncodingWarning | undefined
  #unencodedCount = 0

  constructor({ request }: Exchange, broker: Broker, access: Access) {
    const mode = valuesOf(request, 'encode').at(-1)
    this.#mode = mode === undefined ? undefined : flagOf(mode, 'encode')
    this.#broker = broker
    this.#access = access
  }

  get warning(): string | undefined {
    if (this.#first?.isEncoded !== false) return this.#first?.message
    return `${this.#first.message}; keys and values left without a schema: ${this.#unencodedCount}`
  }

  /** `nameOf` identifies a record in the warning. A preview returns warnings for the user to confirm, instead of refusing a mismatch. */
  async encode<Content extends RecordContent>(
    topic: string,
    records: readonly Content[],
    nameOf: (index: number) => string,
    isPreview = false,
  ): Promise<EncodedRecords<Content>> {
    const isNeeded = this.#mode ?? (hasRegistry(this.#broker) || records.some((one) => one.keyInput?.schema ?? one.valueInput?.schema))
    if (!isNeeded || records.length === 0) return { records, warnings: [] }
    const { encoder } = this.#broker
    const isStrict = this.#mode === true
    const required = PARTS[this.#broker.view.image.topics.get(topic)?.config.requiredSchema ?? 'none']
    const tolerated = isStrict ? [] : isPreview ? PARTS.both : required
    const isWanted = isStrict || tolerated.length > 0
    const encoded = await encoder.encode(records, { topic, access: this.#access, isWanted, tolerated, isStrict })
    for (const warning of encoded.warnings) {
      const isFirstUnencoded = !warning.isEncoded && this.#unencodedCount++ === 0
      if (isFirstUnencoded || this.#first === undefined)
        this.#first = { ...warning, message: `${nameOf(warning.index)}: ${warning.message}` }
    }
    return encoded
  }
}

/** Adds to a refusal by `schema.required` why the record was not encoded. The write can be retried if the registry was unavailable. */
export function withCause(refusal: TidemarkError, { warnings }: EncodedRecords<unknown>, index: number): TidemarkError {
  const cause = warnings.findLast((one) => one.index === index && !one.isEncoded)
  if (cause === undefined || refusal.code !== 'INVALID_RECORD') return refusal
  const code = cause.code === 'REGISTRY_UNAVAILABLE' ? cause.code : refusal.code
  return new TidemarkError(code, `${refusal.message}; ${cause.message}`, { outcome: 'failed' })
}

export function hasRegistry({ config, view }: Broker): boolean {
  return config.schemaRegistryUrl !== '' || view.image.topics.get(SCHEMAS_TOPIC)?.internal === true
}
