/** The state and helpers that the planners of all resource kinds share. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { nearestName } from '../../../protocol/naming/nearest-name.ts'
import type { ClusterClient } from '../../cluster-client.ts'
import type { AdminCall } from '../admin-call.ts'
import type { Field } from './field.ts'
import type { ConfigurationExtra, ConfigurationProblem, PlannedChange } from './types.ts'

/** The number of resources in one request. It is below every per-request limit of a node. */
export const BATCH_SIZE = 500

/** Each suggestion compares a name with all topic names, so only the first few unknown topics get one. */
const SUGGESTIONS_MAX = 20

/** One or more changes, and the calls that make them. */
export interface Step {
  readonly changes: readonly PlannedChange[]
  run(): Promise<void>
}

/** Steps that do not depend on each other and can run concurrently. */
export type Stage = readonly Step[]

/** A topic as it will be after the plan is applied. Undefined fields are not known. */
export interface PlannedTopic {
  readonly partitions: number | undefined
  readonly isCompacted: boolean | undefined
  readonly maxMessageBytes: number | undefined
}

export class Planner {
  readonly client: ClusterClient
  readonly call: AdminCall
  readonly isPruning: boolean
  readonly unauthorized: ConfigurationProblem[] = []
  readonly extras: ConfigurationExtra[] = []
  readonly warnings: ConfigurationProblem[] = []
  /** The effects of pruning that `apply` does not cause without a confirmation. */
  readonly destructive: ConfigurationProblem[] = []
  /** The topics of the configuration, and those of the cluster that the caller may describe. */
  readonly topics = new Map<string, PlannedTopic>()
  /** The kinds of resources that a mirror copies, with its name. Copied entries look like local ones, so none of them is pruned. */
  readonly mirrored = new Map<PlannedChange['kind'], string>()
  /** The topics of AMQP queues. Those of new queues have their initial settings, as `name=value`. */
  readonly queueTopics = new Map<string, readonly string[]>()
  hasMirroredTopics = false
  #suggestions = 0

  constructor(client: ClusterClient, call: AdminCall, isPruning: boolean) {
    this.client = client
    this.call = call
    this.isPruning = isPruning
  }

  warn({ path }: Field, message: string): void {
    this.warnings.push({ path, message })
  }

  /** Whether the plan must remove the extra. If not, the plan lists it. With a `reason`, it is never pruned. */
  prunes(extra: Omit<ConfigurationExtra, 'kept'>, reason?: string): boolean {
    const mirror = this.mirrored.get(extra.kind)
    const kept = reason ?? (mirror && `mirror ${mirror} may have copied it`)
    if (this.isPruning && kept === undefined) return true
    this.extras.push(kept === undefined ? extra : { ...extra, kept })
    return false
  }

  /** Records that pruning deletes records or widens access. Returns `effect`, for the warnings of the change. */
  requireConfirmation({ path }: Field, effect: string): string {
    this.destructive.push({ path, message: `pruning ${effect}, so apply requires the option confirm` })
    return effect
  }

  /** Lists a pause that the configuration omits. Pruning does not resume, because a pause is often the response to an incident. */
  listPause(kind: PlannedChange['kind'], name: string, isPaused: boolean, desired: boolean | undefined): void {
    if (isPaused && desired === undefined) this.prunes({ kind, name, field: 'paused', value: 'true' }, 'to resume it, write paused: false')
  }

  /** Whether the plan must remove a filter that the configuration omits. */
  prunesFilter(kind: PlannedChange['kind'], name: string, current: readonly string[], desired: readonly string[] | undefined): boolean {
    return desired === undefined && current.length > 0 && this.prunes({ kind, name, field: 'filter', value: JSON.stringify(current) })
  }

  /**
   * Awaits the current entries of a section that the configuration has no entries in. They are needed only for the extras, so a caller
   * without the permission gets a warning, unless the section is to be pruned.
   */
  async listExtras<T>(section: Field, listing: Promise<T[]>): Promise<T[]> {
    try {
      return await listing
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if ((this.isPruning && section.isSet) || !(isDenial(error.code) || error.code === 'UNSUPPORTED')) throw error
      this.warn(section, `not compared for the users of the configuration: ${error.message}`)
      return []
    }
  }

  updateTopic(name: string, known: Partial<PlannedTopic>): void {
    this.topics.set(name, { partitions: undefined, isCompacted: undefined, maxMessageBytes: undefined, ...this.topics.get(name), ...known })
  }

  /** Whether the topic will exist. If not, records a problem for `field`. */
  requireTopic(field: Field, name: string): boolean {
    if (this.topics.has(name)) return true
    const nearest = this.#suggestions++ < SUGGESTIONS_MAX ? nearestName(name, [...this.topics.keys()]) : undefined
    const hint = nearest === undefined ? 'add it to topics, or check that you may describe it' : `did you mean ${nearest}?`
    field.fail(`topic ${name} is neither in the configuration nor in the cluster; ${hint}`)
    return false
  }

  /** Records why the cluster rejected a validation request. Rethrows an error that is not caused by the configuration. */
  rejected(field: Field, caught: unknown): undefined {
    const error = TidemarkError.from(caught)
    if (isDenial(error.code)) this.unauthorized.push({ path: field.path, message: error.message })
    else if (!error.retriable && /^(INVALID_|LIMIT_EXCEEDED$|UPGRADE_REQUIRED$|TOPIC_MIRRORED$)/.test(error.code)) field.fail(error.message)
    else throw error
    return undefined
  }
}

export function isDenial(code: string | undefined): boolean {
  return code?.endsWith('_AUTHORIZATION_FAILED') === true
}

/** The plan entry for a setting, or none if `to` is undefined or equals `from`. */
export function difference(field: string, from: string | number | boolean | undefined, to: typeof from): PlannedChange['fields'] {
  return to === undefined || to === from ? [] : [{ field, ...(from !== undefined && { from: String(from) }), to: String(to) }]
}

/** The client does not know its own principal, so it cannot tell whether an update changes the owner. */
export function ownerWarning(owner: string): string {
  return `if you are not ${owner}, you replace that user as the owner`
}

/** The plan entry for `paused`. A new resource is not paused. */
export function pausedDifference(current: { readonly paused: boolean } | undefined, paused: boolean | undefined): PlannedChange['fields'] {
  return current === undefined && paused === false ? [] : difference('paused', current?.paused, paused)
}

/** The plan entry for a filter. The order of conditions has no effect. */
export function filterDifference(from: readonly string[] | undefined, to: readonly string[] | undefined): PlannedChange['fields'] {
  const format = (conditions: typeof from): string | undefined => conditions && JSON.stringify([...new Set(conditions)].sort())
  return from === undefined && to?.length === 0 ? [] : difference('filter', format(from), format(to))
}
