/** Makes internal topics eligible for compaction within a second. Their settings are fixed, so it would take 16 MiB of records otherwise. */
import { INTERNAL_TOPICS } from '../../protocol/naming/internal-topics.ts'

const SETTINGS = { 'segment.ms': '1s', 'min.cleanable.dirty.ratio': '0' }

export const COMPACTED_INTERNAL_TOPICS: readonly string[] = [...INTERNAL_TOPICS].flatMap(([name, configs]) =>
  configs['cleanup.policy'] === 'compact' ? [name] : [],
)

/** Affects the topics that nodes in this process create until the result is disposed. */
export function compactInternalTopics(): Disposable {
  const topics = INTERNAL_TOPICS as Map<string, Readonly<Record<string, string>>>
  const originals = [...topics]
  for (const name of COMPACTED_INTERNAL_TOPICS) topics.set(name, { ...topics.get(name), ...SETTINGS })
  return {
    [Symbol.dispose]() {
      for (const [name, configs] of originals) topics.set(name, configs)
    },
  }
}
