/** The options and the result of `Admin.export`. */
import type { AdminCall } from '../admin-call.ts'
import type { AmqpConfiguration } from '../amqp-types.ts'
import type { AclSpec, MirrorSpec, QuotaSpec, RouteSpec, ScheduleSpec, TopicSpec, WebhookSpec } from './types.ts'

/** The options of `admin.export`. */
export interface ExportOptions extends AdminCall {
  /** Exports what the caller may see and lists the rest in `omitted`, instead of throwing. Default: false. */
  readonly partial?: boolean
  /** Also exports the dead-letter and results topics that queues have created. Default: false. */
  readonly derived?: boolean
}

/** An exported webhook. Each value that may be a credential is replaced by the name of an environment variable. */
export interface ExportedWebhook extends Omit<WebhookSpec, 'url' | 'headers' | 'secret'> {
  readonly url: { readonly env: string }
  readonly headers?: Readonly<Record<string, { readonly env: string }>>
}

/** An exported mirror. Each value that may be a secret is replaced by the name of an environment variable. */
export interface ExportedMirror extends Omit<MirrorSpec, 'from' | 'schemaRegistry'> {
  readonly from: {
    readonly brokers: readonly string[]
    readonly tls?: { readonly ca?: string; readonly cert?: string; readonly key?: { readonly env: string }; readonly serverName?: string }
    readonly sasl?: { readonly mechanism: string; readonly user: string; readonly password: { readonly env: string } }
  }
  readonly schemaRegistry?: { readonly env: string }
}

/** The result of `Admin.export`. */
export interface ExportedConfiguration {
  /** The resources, sorted by name. Empty sections are absent. */
  readonly configuration: {
    readonly topics?: Readonly<Record<string, TopicSpec>>
    readonly acls?: readonly AclSpec[]
    readonly quotas?: readonly QuotaSpec[]
    readonly schedules?: Readonly<Record<string, ScheduleSpec>>
    readonly webhooks?: Readonly<Record<string, ExportedWebhook>>
    readonly routes?: Readonly<Record<string, RouteSpec>>
    readonly mirrors?: Readonly<Record<string, ExportedMirror>>
    readonly amqp?: AmqpConfiguration
  }
  /** Describes each resource or group of resources that was left out. */
  readonly omitted: readonly string[]
}
