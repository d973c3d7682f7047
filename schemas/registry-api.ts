/** The requests and responses of the Confluent Schema Registry REST API, independent of the connection that carries them. */
import type { SchemaType } from './format.ts'

export interface RegistryRequest {
  readonly method: string
  /** The percent-encoded path and query, such as `/subjects/orders-value/versions?deleted=true`. */
  readonly path: string
  /** JSON text, or empty. */
  readonly body: string
}

export interface RegistryResponse {
  /** The HTTP status. The body of an error is `{ error_code, message }`. */
  readonly status: number
  readonly body: string
  /** The delay that an external registry asks for before a retry. */
  readonly retryAfterMs?: number
}

/** Sends a request to a registry. Rejects if there is no response. */
export type RegistryTransport = (request: RegistryRequest) => Promise<RegistryResponse>

/** A registered schema that another schema imports under `name`. */
export interface SchemaReference {
  readonly name: string
  readonly subject: string
  readonly version: number
}

export interface SchemaRule {
  readonly name?: string
  /** A `CONDITION` validates a value, and a `TRANSFORM` changes it. */
  readonly kind?: string
  readonly mode?: string
  readonly type?: string
  readonly disabled?: boolean
}

/** Lists such as `domainRules`, `encodingRules` and `migrationRules`, and the setting `enableAt`. */
export type RuleSet = Readonly<Record<string, readonly SchemaRule[] | string | null>>

export interface RegistrySchema {
  readonly schema: string
  /** Default: `AVRO`. */
  readonly schemaType?: SchemaType | undefined
  readonly references?: readonly SchemaReference[] | undefined
  readonly guid?: string | undefined
  readonly ruleSet?: RuleSet | null | undefined
}

export interface SubjectVersion extends RegistrySchema {
  readonly subject: string
  readonly version: number
  readonly id: number
  readonly deleted?: boolean | undefined
}
