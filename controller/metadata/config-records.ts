/** Creates the metadata records of topic settings. Pure. */
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { MIN_ISR_KEY, USUAL_MIN_ISR } from './topic-defaults.ts'

/** Creates the record that sets a topic setting to a validated value, or resets the setting if `value` is undefined. */
export function configRecord(topicId: string, key: string, value: string | undefined): MetadataRecord {
  return { record: { $case: 'topicConfig', value: { topicId, key, value } } }
}

export function implicitMinIsrRecord(topicId: string): MetadataRecord {
  return { record: { $case: 'topicConfig', value: { topicId, key: MIN_ISR_KEY, value: String(USUAL_MIN_ISR), implicit: true } } }
}
