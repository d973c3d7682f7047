/** Builds health warnings, and bounds their number. */
import type { Access } from '../access/access.ts'

/** Maximum number of warnings listed for each warning code. */
const LISTED_MAX = 10

export interface HealthReason {
  /** A stable code that programs can match on. */
  readonly code: string
  readonly message: string
}

/** How the warnings about one kind of resource are worded, and who may see them. */
export interface ResourceType<Status> {
  readonly plural: string
  /** The command that lists the resources, if there is one. */
  readonly command?: string
  /** The subject of a message, such as `route errors`. */
  subjectOf(status: Status): string
  mayDescribe(access: Access, status: Status): boolean
}

/** For each warning code, a function that returns what to say about a resource, such as `is blocked: …`, or undefined if it is fine. */
export type Problems<Status> = Readonly<Record<string, (status: Status) => string | undefined>>

/** At most one warning for each code, which names one of the affected resources that the caller may describe. */
export function resourceWarnings<Status>(
  access: Access,
  type: ResourceType<Status>,
  statuses: readonly Status[],
  problems: Problems<Status>,
): HealthReason[] {
  return Object.entries(problems).flatMap(([code, problemOf]) => {
    const [first, ...others] = statuses.filter((status) => problemOf(status) !== undefined && type.mayDescribe(access, status))
    if (first === undefined) return []
    const more = others.length === 0 ? '' : ` (${others.length + 1} ${type.plural} have this warning)`
    const advice = type.command === undefined ? '' : `; see \`${type.command}\``
    return [{ code, message: `${type.subjectOf(first)} ${problemOf(first)}${more}${advice}` }]
  })
}

export function blockedProblem({ error }: { readonly error: string | undefined }): string | undefined {
  return error === undefined ? undefined : `is blocked: ${error}`
}

/** One warning for each of the first subjects, and one that counts the others, such as `3 more ${rest}`. */
export function listedWarnings<Subject>(
  code: string,
  subjects: readonly Subject[],
  messageOf: (subject: Subject) => string,
  rest: string,
): HealthReason[] {
  const messages = subjects.slice(0, LISTED_MAX).map(messageOf)
  if (subjects.length > LISTED_MAX) messages.push(`${subjects.length - LISTED_MAX} more ${rest}`)
  return messages.map((message) => ({ code, message }))
}
