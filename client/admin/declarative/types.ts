/** The types of declarative configuration: the desired state, and the plan that reaches it. */
import type { Durability, PartitionerName } from '../../../protocol/settings/topic-config.ts'
import type { Duration, Size } from '../../../protocol/text/units.ts'
import type { TopicName } from '../../topic.ts'
import type { RuleOperation, RuleResource } from '../acl-admin.ts'
import type { AdminCall } from '../admin-call.ts'
import type { AmqpConfiguration } from '../amqp-types.ts'
import type { MirrorSource } from '../mirror-types.ts'

/** The desired state of resources. Omitted resources and settings are left unchanged unless you prune, and `null` resets a setting. */
export interface Configuration {
  /** Topics by name, or a list such as `[Orders, { ...Prices, partitions: 6 }]`. */
  readonly topics?: Readonly<Record<string, TopicSpec>> | readonly (string | (TopicSpec & { readonly name: string }) | TopicName)[]
  readonly acls?: readonly AclSpec[]
  readonly quotas?: readonly QuotaSpec[]
  readonly schedules?: Readonly<Record<string, ScheduleSpec>>
  readonly webhooks?: Readonly<Record<string, WebhookSpec>>
  readonly routes?: Readonly<Record<string, RouteSpec>>
  readonly mirrors?: Readonly<Record<string, MirrorSpec>>
  readonly amqp?: AmqpConfiguration
}

/** A topic in a `Configuration`. Any topic setting can be given by name, such as `'cleanup.policy': 'compact'`. */
export interface TopicSpec {
  /** The partition count, which can only grow. */
  readonly partitions?: number
  /** The replication factor, which must match that of an existing topic. */
  readonly replicas?: number
  readonly retention?: Duration | null | { readonly age?: Duration | null; readonly bytes?: Size | null }
  readonly durability?: Durability | null
  readonly partitioner?: PartitionerName
  /** Settings by name, as in `createTopic`. */
  readonly configs?: Readonly<Record<string, string | number | boolean | null>>
  readonly [setting: `${string}.${string}`]: string | number | boolean | null
}

/** An ACL in a `Configuration`, or one ACL for each of several operations. */
export type AclSpec = RuleResource & {
  readonly user: string
  readonly operation: RuleOperation | readonly RuleOperation[]
  readonly host?: string
  readonly denied?: boolean
}

/** A quota in a `Configuration`. Limits are in bytes per second. `QuotaSubject` and `QuotaLimits` describe the fields. */
export interface QuotaSpec {
  readonly user?: string
  /** Selects the default quota for users. */
  readonly eachUser?: true
  readonly clientId?: string
  /** Selects the default quota for client ids. */
  readonly eachClient?: true
  readonly produce?: Size | null
  readonly consume?: Size | null
}

/** A schedule in a `Configuration`. `ScheduleOptions` describes the settings. */
export interface ScheduleSpec {
  readonly cron: string
  readonly zone?: string | null
  readonly to: TopicName
  /** Encoded like `value`. */
  readonly key?: unknown
  /** Encoded by the codec of a typed topic. With a topic name, strings and buffers are written unchanged, and other values as JSON. */
  readonly value: unknown
  /** An object changes the named headers, and `null` removes one. A list of pairs replaces all headers. */
  readonly headers?: Readonly<Record<string, string | null>> | readonly (readonly [string, string | null])[]
  /** Set if `key`, `value` and the header values are base64 text. */
  readonly encoding?: 'base64'
  readonly partition?: number | null
  readonly paused?: boolean
}

/** A webhook in a `Configuration`. `PushSettings` describes the settings. */
export interface WebhookSpec {
  readonly topic: TopicName
  readonly url: string
  /** The signing secret. A different value rotates it. Default: a random secret for a new webhook. */
  readonly secret?: string
  readonly filter?: string | readonly string[] | null
  /** Changes the named headers. `null` removes one. */
  readonly headers?: Readonly<Record<string, string | null>>
  readonly concurrency?: number | null
  readonly attempts?: number | null
  readonly timeout?: Duration | null
  readonly backoff?: Duration | null
  /** Used only when the webhook is created. */
  readonly start?: 'latest' | 'earliest'
  readonly paused?: boolean
}

/** A route in a `Configuration`. `CreateRouteOptions` describes the settings. */
export interface RouteSpec {
  readonly from: TopicName
  readonly to: TopicName
  readonly filter?: string | readonly string[] | null
  /** Used only when the route is created. */
  readonly start?: 'latest' | 'earliest'
  readonly paused?: boolean
}

/** A mirror in a `Configuration`. `UpdateMirrorOptions` describes the settings. */
export interface MirrorSpec {
  readonly from: string | MirrorSource
  readonly topics?: string | null
  readonly excludeTopics?: string | null
  readonly groups?: string | null
  readonly acls?: boolean | null
  readonly quotas?: boolean | null
  readonly schemaRegistry?: string | null
  readonly throttle?: Size | null
  readonly retention?: Duration | null
  readonly paused?: boolean
}

/** One change of a plan. It contains no secrets. */
export interface PlannedChange {
  /** `delete` occurs only for an ACL or a binding, and only with `prune`. */
  readonly action: 'create' | 'update' | 'delete'
  readonly kind: 'topic' | 'acl' | 'quota' | 'schedule' | 'webhook' | 'route' | 'mirror' | 'exchange' | 'queue' | 'binding'
  readonly name: string
  /** The settings that change, formatted for display. `from` is absent if the setting has no value yet. */
  readonly fields: readonly { readonly field: string; readonly from?: string; readonly to: string }[]
  /** Consequences to review, such as deleted records or keys that move to other partitions. */
  readonly warnings: readonly string[]
}

/** A change and its result. `indeterminate` means that the request failed but may have been applied. */
export interface AppliedChange extends PlannedChange {
  readonly status: 'applied' | 'failed' | 'indeterminate' | 'skipped'
  readonly error?: string
}

/** A problem with one field of a `Configuration`. */
export interface ConfigurationProblem {
  /** The keys and list indexes that lead to the field, such as `['topics', 'orders', 'partitions']`. */
  readonly path: readonly (string | number)[]
  readonly message: string
}

/** A setting, ACL or binding that the cluster has, and that the configuration omits although it names the resource or the user. */
export interface ConfigurationExtra {
  readonly kind: PlannedChange['kind']
  readonly name: string
  /** The setting and its value, formatted for display. Absent for an ACL or a binding. */
  readonly field?: string
  readonly value?: string
  /** Why `prune` does not remove it. Absent if it does. */
  readonly kept?: string
}

/** The result of `Admin.diff`. */
export interface ConfigurationPlan {
  /** The changes, in the order in which they are applied. */
  readonly changes: readonly PlannedChange[]
  /** Changes that the cluster did not validate, because the caller lacks the permission to make them. */
  readonly unauthorized: readonly ConfigurationProblem[]
  /** What the cluster has in addition to the configuration, and still has after the changes. */
  readonly extras: readonly ConfigurationExtra[]
  /** Warnings that do not belong to a change. */
  readonly warnings: readonly ConfigurationProblem[]
}

/** The options of `admin.diff`. */
export interface DiffOptions extends AdminCall {
  /**
   * Also removes the `extras` of the plan. It deletes ACLs and bindings and resets settings, but deletes no other resource. If that can
   * delete records or widen access, `apply` requires `confirm`. Default: false.
   */
  readonly prune?: boolean
}

/** The options of `admin.apply`. */
export interface ApplyOptions extends DiffOptions {
  /** Receives the result of `diff` before `confirm` is called, even if there are no changes. */
  readonly onPlan?: (plan: ConfigurationPlan) => void
  /** Called with a non-empty plan before the first change. If it throws or returns false, nothing is changed and `apply` rejects. */
  readonly confirm?: (changes: readonly PlannedChange[]) => boolean | void | Promise<boolean | void>
}
