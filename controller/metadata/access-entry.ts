/** The types with which the metadata image stores credentials, tokens, ACLs and quotas. */
import type { AccessRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'

export type AccessEntry = NonNullable<AccessRecord['entry']>

export interface AccessChange {
  readonly key: string
  /** The entry before the change. Undefined if the entry was created. */
  readonly before: AccessEntry | undefined
  /** The entry after the change. Undefined if the entry was removed. */
  readonly after: AccessEntry | undefined
}
