/** A dead-letter target is an ordinary topic that receives the dead letters of other topics' queues, instead of their companion topics. */
import { GROUP_ID_MAX_LENGTH } from '../naming/names.ts'
import { sqsGroupOf } from './queue-rules.ts'
import type { TopicConfig } from '../settings/topic-config.ts'

export const TARGET_KEY = 'jobs.dead.letter.topic'

/** The dead-letter target in a topic's unparsed settings. Empty if they name none. */
export function targetIn(configs: Readonly<Record<string, string>>): string {
  return configs[TARGET_KEY]?.trim() ?? ''
}

/** The group whose queue on a target tracks which dead letters are resolved. All sources of the target share it. */
export function targetGroupOf({ name, config }: { readonly name: string; readonly config: TopicConfig }): string {
  return config.sqsQueue === 'none' ? `dead.${name}`.slice(0, GROUP_ID_MAX_LENGTH) : sqsGroupOf(name)
}
