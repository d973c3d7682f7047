/** Validation of topic names and group ids. */
import { TidemarkError } from '../errors.ts'

/** The longest topic name. With `-<partition>` and a suffix such as `.deleted` it is still a legal file name (255 bytes). */
export const TOPIC_NAME_MAX_LENGTH = 249

const TOPIC_NAME = /^[a-zA-Z0-9._-]+$/

/** Throws `INVALID_TOPIC_NAME`, stating the violated rule, if `name` is not a valid topic name. */
export function validateTopicName(name: string): void {
  const problem = topicNameProblem(name)
  if (problem !== undefined) throw new TidemarkError('INVALID_TOPIC_NAME', `topic name ${quote(name)} ${problem}`)
}

/** Returns the rule that a topic name violates, or undefined if it is valid. */
export function topicNameProblem(name: string): string | undefined {
  if (name.length === 0) return 'is empty'
  if (name.length > TOPIC_NAME_MAX_LENGTH) return `has ${name.length} characters, at most ${TOPIC_NAME_MAX_LENGTH} are allowed`
  if (name === '.' || name === '..') return 'is reserved'
  if (!TOPIC_NAME.test(name)) return 'may contain only letters, digits, dot, underscore and hyphen'
  return undefined
}

/** Returns the rule that a schedule name violates, or undefined if it is valid. */
export function scheduleNameProblem(name: string): string | undefined {
  return /^[a-zA-Z0-9._-]{1,249}$/.test(name) ? undefined : 'use 1 to 249 letters, digits, dots, hyphens and underscores'
}

export const GROUP_ID_MAX_LENGTH = 249

/** Throws `INVALID_GROUP_ID`, stating the violated rule, if `id` is not a valid group id. */
export function validateGroupId(id: string): void {
  if (typeof id !== 'string') throw new TidemarkError('INVALID_GROUP_ID', 'the option `group` is required, and must be a string')
  const problem = groupIdProblem(id)
  if (problem !== undefined) throw new TidemarkError('INVALID_GROUP_ID', `group id ${quote(id)} ${problem}`)
}

/** Returns the rule that a group id violates, or undefined if it is valid. */
export function groupIdProblem(id: string): string | undefined {
  if (id.length === 0) return 'is empty'
  if (id.length > GROUP_ID_MAX_LENGTH) return `has ${id.length} characters, at most ${GROUP_ID_MAX_LENGTH} are allowed`
  if (/\p{Cc}/u.test(id)) return 'has control characters'
  if (!id.isWellFormed()) return 'is not well-formed Unicode'
  return undefined
}

/**
 * Returns a key that is equal for topic names that differ only in `.` and `_`. Such topics cannot coexist, because their metric names would
 * be identical.
 */
export function topicCollisionKey(name: string): string {
  return name.replaceAll('.', '_')
}

function quote(name: string): string {
  const shown = name.length > 80 ? `${name.slice(0, 80)}…` : name
  return JSON.stringify(shown)
}
