/** The records of `__schemas`. A key is `KIND/NUMBER/SUBJECT`, and a value is JSON, so that an operator can read the topic. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { SchemaType } from '../../schemas/format.ts'
import type { SchemaReference } from '../../schemas/registry-api.ts'
import type { EncodedRecord } from '../coordinator/shard-log.ts'

export const LEVELS = ['NONE', 'BACKWARD', 'BACKWARD_TRANSITIVE', 'FORWARD', 'FORWARD_TRANSITIVE', 'FULL', 'FULL_TRANSITIVE'] as const
export const MODES = ['READWRITE', 'READONLY', 'IMPORT'] as const

/** The subject under which the settings of the whole registry are stored. */
export const GLOBAL = ''

export interface Settings {
  readonly level?: (typeof LEVELS)[number] | undefined
  readonly normalize?: boolean | undefined
  readonly mode?: (typeof MODES)[number] | undefined
}

export interface SchemaContent {
  readonly type: SchemaType
  readonly text: string
  readonly references: readonly SchemaReference[]
  /** The hash of the normalized schema. */
  readonly normalizedHash: string
}

export interface StoredSchema {
  /** Covers the type, the text, the references and the hashes of the referenced schemas. */
  readonly hash: string
  /** The GUID that another registry gave the schema. */
  readonly importedGuid?: string | undefined
  /** Removed with the schema's last version. The hash stays, so that no other schema can be imported under the id. */
  readonly content?: SchemaContent | undefined
}

export interface StoredVersion {
  readonly id: number
  /** True after a soft deletion. */
  readonly deleted: boolean
}

export type RegistryRecord =
  | { readonly kind: 'schema'; readonly id: number; readonly value: StoredSchema }
  | { readonly kind: 'version'; readonly subject: string; readonly version: number; readonly value: StoredVersion | null }
  | { readonly kind: 'settings'; readonly subject: string; readonly value: Settings | null }

export function encodeRecord(record: RegistryRecord): EncodedRecord {
  const place = record.kind === 'schema' ? `${record.id}/` : `${record.kind === 'version' ? record.version : 0}/${record.subject}`
  return { key: Buffer.from(`${record.kind}/${place}`), value: record.value && Buffer.from(JSON.stringify(record.value)) }
}

export function decodeRecord(key: Buffer | null, bytes: Buffer | null): RegistryRecord {
  const [, kind, number, subject = ''] = /^(\w+)\/(\d+)\/(.*)$/s.exec(String(key)) ?? []
  const unreadable = (cause?: unknown): TidemarkError =>
    new TidemarkError('CORRUPT_LOG', `the schema registry cannot read its record ${JSON.stringify(String(key))}`, { cause })
  let value: unknown
  try {
    value = bytes && JSON.parse(bytes.toString())
  } catch (error) {
    throw unreadable(error)
  }
  if (kind === 'schema' && value !== null) return { kind, id: Number(number), value: value as StoredSchema }
  if (kind === 'version') return { kind, subject, version: Number(number), value: value as StoredVersion | null }
  if (kind === 'settings') return { kind, subject, value: value as Settings | null }
  throw unreadable()
}
