/**
 * Derives audit events from controller requests. All changes to topics, settings, users, ACLs and nodes go through the active controller.
 */
import { isDeepStrictEqual } from 'node:util'
import type { ActiveController, SendOptions } from '../../../controller/requests/active-controller.ts'
import type { AccessRecord, Acl } from '../../../controller/metadata/access.ts'
import { isRevocation, revokedUser } from '../../../controller/metadata/revoked-sessions.ts'
import type { StoredSubscription } from '../../../controller/metadata/webhooks.ts'
import type { ControllerCall, RequestOf, ResponseOf } from '../../../controller/requests/requests.ts'
import { clusterSetting } from '../../../protocol/settings/cluster-config.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaChoice } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { GROUP_SETTINGS } from '../../../protocol/settings/group-config.ts'
import { keptSetting } from '../../../protocol/settings/kept-settings.ts'
import { TOPIC_SETTINGS } from '../../../protocol/settings/topic-config.ts'
import type { Audit, AuditedCaller } from './audit.ts'
import { afterFailure, type Change } from './audited.ts'

type ChangesOf<Call extends ControllerCall> = (request: RequestOf<Call>) => readonly (Change | undefined)[]

/**
 * Maps each controller call to a function that lists the changes in its request. The list is in request order, so that it lines up with the
 * per-entry results of the response. An undefined element is not audited.
 */
const CHANGES: { readonly [Call in ControllerCall]?: ChangesOf<Call> } = {
  createTopics: ({ topics, validateOnly }) =>
    validateOnly ? [] : topics.map(({ name, configs }) => ({ action: 'create', type: 'topic', name, details: settings(configs) })),
  deleteTopics: ({ names }) => names.map((name) => ({ action: 'delete', type: 'topic', name })),
  growTopics: ({ topics, validateOnly }) =>
    validateOnly
      ? []
      : topics.map(({ name, partitions }) => ({ action: 'alter', type: 'topic', name, details: `${partitions} partitions` })),
  alterConfigs: ({ resources, validateOnly }) =>
    validateOnly
      ? []
      : resources.map(({ resource, set, reset }) => {
          const details = [settings(set), ...reset.map((key) => `${key} by default`)].filter(Boolean).join(', ')
          const { scope = 'cluster', name = '' } = resource ?? {}
          return { action: 'alter-configs', type: scope === 'cluster' && name !== '' ? 'node' : scope, name, details }
        }),
  reassign: ({ partitions, choice }) => [
    ...partitions.map(({ topic, partition, replicas, throttleBytesPerSecond }) => {
      return {
        action: 'reassign',
        type: 'topic',
        name: topic,
        details: `partition ${partition} to nodes ${replicas.join(', ') || 'as before'}${throttleBytesPerSecond === undefined ? '' : `, ${throttleText(throttleBytesPerSecond)}`}`,
      }
    }),
    ...(choice === undefined ? [] : changesOfChoice(choice)),
  ],
  alterNodes: ({ nodes }) =>
    nodes.map(({ nodeId, action = 'alter', throttleBytesPerSecond }) => ({
      action,
      type: 'node',
      name: String(nodeId),
      ...(throttleBytesPerSecond !== undefined && { details: throttleText(throttleBytesPerSecond) }),
    })),
  alterQuorum: ({ nodeId, action = 'alter' }) => [{ action, type: 'controller', name: String(nodeId) }],
  alterAccess: ({ records, removedUsers }) => [
    ...removedUsers.map((name) => ({ action: 'delete', type: 'user', name })),
    ...records.map(changeOfAccess),
  ],
  alterPush: (request) => [changeOfWebhook(request)],
  alterRoute: (request) => [changeOfRoute(request)],
  restoreMetadata: ({ topics, records }) => [
    ...topics.map(({ name, configs }) => ({ action: 'restore', type: 'topic', name, details: settings(configs) })),
    ...(records.length === 0 ? [] : [{ action: 'restore', type: 'cluster', name: '', details: `${records.length} metadata entries` }]),
  ],
  electLeaders: ({ type }) => [{ action: 'elect-leaders', type: 'cluster', name: '', details: type }],
}

/** Lists the changes of the controller calls whose effect is known only from the response, such as a leader election. */
const APPLIED: { readonly [Call in ControllerCall]?: (request: RequestOf<Call>, response: ResponseOf<Call>) => readonly Change[] } = {
  electLeaders: ({ type }, { partitions }) => {
    const elected = partitions.filter(({ error }) => error === undefined)
    return [...Map.groupBy(elected, ({ topic }) => topic)].map(([name, ofTopic]) => {
      const leaders = ofTopic.map(({ partition, leader }) => `partition ${partition} to node ${leader}`)
      return { action: 'elect-leaders', type: 'topic', name, details: `${type}: ${leaders.join(', ')}` }
    })
  },
}

/** The webhook settings that an update can change. Only their names are recorded, because values can be secret. */
const WEBHOOK_SETTINGS = [
  'url',
  'filter',
  'headers',
  'secret',
  'concurrency',
  'attemptsMax',
  'timeoutMs',
  'backoffMs',
  'owner',
] as const satisfies readonly (keyof StoredSubscription)[]

/** Wraps a controller client so that changes are audited with their caller. Forwarded requests are audited by the forwarding node. */
export function auditedController(controller: Pick<ActiveController, 'send'>, audit: Audit): Pick<ActiveController, 'send'> {
  return {
    async send<Call extends ControllerCall>(call: Call, request: RequestOf<Call>, options?: SendOptions): Promise<ResponseOf<Call>> {
      const changes = isCaller(options) && !options.isForwarded ? (CHANGES[call]?.(request) ?? []) : []
      if (changes.length === 0) return controller.send(call, request, options)
      const record = (change: Change | undefined): void => {
        if (change !== undefined) audit.changed(options as AuditedCaller, change)
      }
      try {
        const response = await controller.send(call, request, options)
        const errors = errorsOf(response)
        for (const change of APPLIED[call]?.(request, response) ?? changes.filter((_, at) => errors[at] === undefined)) record(change)
        return response
      } catch (error) {
        for (const change of changes) record(change && afterFailure(change, error))
        throw error
      }
    },
  }
}

function isCaller(options: SendOptions | undefined): options is SendOptions & AuditedCaller {
  return options !== undefined && 'access' in options && 'peer' in options
}

/** Extracts the per-entry errors of a response. */
function errorsOf(response: ResponseOf<ControllerCall>): readonly (TidemarkError | undefined)[] {
  const [entries] = Object.values(response).filter((value) => Array.isArray(value)) as { readonly error?: TidemarkError }[][]
  return entries?.map(({ error }) => error) ?? ('error' in response ? [response.error] : [])
}

/**
 * Formats settings as `key=value` for the audit log. No topic, group or cluster setting is secret. An unknown key could hold a secret, such
 * as Kafka's `ssl.key.password`, so its value is omitted.
 */
function settings(configs: Readonly<Record<string, string>>): string {
  const isKnown = (key: string): boolean =>
    Object.hasOwn(TOPIC_SETTINGS, key) || Object.hasOwn(GROUP_SETTINGS, key) || (keptSetting(key) ?? clusterSetting(key)) !== undefined
  return Object.entries(configs)
    .map(([key, value]) => (isKnown(key) ? `${key}=${value}` : key))
    .join(', ')
}

function changesOfChoice({ topics, keep }: ReplicaChoice): Change[] {
  const details = keep ? 'keep the replication factor' : 'raise the replication factor'
  if (topics.length === 0) return [{ action: 'reassign', type: 'cluster', name: '', details }]
  return topics.map((name) => ({ action: 'reassign', type: 'topic', name, details }))
}

/**
 * Describes the creation, update or deletion of a webhook. Only the origin of its URL is recorded, because many services put a secret into
 * the path or the query string.
 */
function changeOfWebhook({ name, before, after }: RequestOf<'alterPush'>): Change | undefined {
  if (after === undefined) return { action: 'delete', type: 'push', name }
  const route = `${after.topic} to ${URL.parse(after.url)?.origin ?? 'an invalid URL'}`
  if (before === undefined) return { action: 'create', type: 'push', name, details: route }
  // Updating `resumedMs` is the last step of resuming a webhook. The resume is audited as one event, so this step is skipped.
  if (before.resumedMs !== after.resumedMs) return undefined
  const changed = WEBHOOK_SETTINGS.filter((key) => !isDeepStrictEqual(before[key], after[key]))
  return { action: 'alter', type: 'push', name, details: `${route}; changed: ${changed.join(', ') || 'nothing'}` }
}

/** Describes the creation, update or deletion of a route. Its filter is omitted, because a condition can contain personal data. */
function changeOfRoute({ name, before, after }: RequestOf<'alterRoute'>): Change {
  if (after === undefined) return { action: 'delete', type: 'route', name }
  const topics = `${after.source} to ${after.target}`
  if (before === undefined) return { action: 'create', type: 'route', name, details: topics }
  const changed = (['filter', 'owner'] as const).filter((key) => !isDeepStrictEqual(before[key], after[key]))
  return { action: 'alter', type: 'route', name, details: `${topics}; changed: ${changed.join(', ') || 'nothing'}` }
}

/** Describes a change of a credential, ACL or quota. Secrets are omitted. */
function changeOfAccess({ entry, removed }: AccessRecord): Change | undefined {
  if (isRevocation(entry)) return removed ? undefined : { action: 'log-out', type: 'user', name: revokedUser(entry), details: '' }
  const action = removed ? 'delete' : 'alter'
  switch (entry?.$case) {
    case 'scram':
      return { action, type: 'user', name: entry.value.user, details: `password for ${entry.value.mechanism}` }
    case 'token':
      return {
        action: removed ? 'delete' : 'create',
        type: 'token',
        name: entry.value.name,
        details: `${entry.value.keySalt === undefined ? '' : 'access key '}of ${entry.value.user}`,
      }
    case 'acl':
      return { action: removed ? 'delete' : 'create', type: 'rule', name: entry.value.principal, details: ruleOf(entry.value) }
    case 'quota': {
      const { user, clientId, limits } = entry.value
      const name = [user !== undefined && `user ${user || '*'}`, clientId !== undefined && `client ${clientId || '*'}`].filter(Boolean)
      return { action, type: 'quota', name: name.join(', '), details: Object.entries(limits).join(' ').replaceAll(',', '=') }
    }
    case undefined:
      return undefined
  }
}

function ruleOf({ denied, operation, resourceType, resourceName, prefixed, host }: Acl): string {
  return `${denied ? 'deny' : 'allow'} ${operation} ${resourceType} ${resourceName}${prefixed ? '*' : ''} from ${host}`
}

function throttleText(bytesPerSecond: number): string {
  return bytesPerSecond === 0 ? 'throttle removed' : `throttle ${bytesPerSecond} bytes per second`
}
