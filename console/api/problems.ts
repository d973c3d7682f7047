/** Pure functions that derive the problems listed on the overview page from the state of the cluster. */
import type { PushDescription } from '../../protocol/gen/tidemark/v1/push.ts'
import type { Schedule } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { bytes, count, numberOf, plural, span } from '../parts/format.ts'
import { hrefOf } from '../parts/route.ts'
import { type ArchiveStatus, errorOf, lagMsOf, pendingBytesOf } from './archive.ts'
import type { Json } from './call.ts'
import type { Group, Health, Node, Reason } from './nodes.ts'
import { type Queue, queueKey } from './queues.ts'
import { isDeadLetterTopic, RECENT_MS, sourceFinder } from './recent-dead-letters.ts'
import { type TopicRoute, totalOf } from './routes.ts'

type Webhook = Json<PushDescription>

export interface Finding {
  /** The severity. `idle` is a state that an operator intended, such as a pause, and is not a fault. */
  readonly tone: 'bad' | 'warn' | 'idle'
  /** A status label of one or two words, such as `stalled`. */
  readonly state: string
  readonly subject?: { readonly name: string; readonly href: string }
  readonly text: string
  readonly code?: string
}

export interface Section {
  readonly title: string
  /** The link to the page that lists all resources of this section, such as all queues. */
  readonly href: string
  /** The problems in this section, the most severe first. */
  readonly findings: readonly Finding[]
}

/** The data that is checked for problems. Data that has not loaded yet is an empty collection. */
export interface ClusterState {
  readonly nowMs: number
  readonly nodes: readonly Node[]
  readonly health: readonly Health[]
  /** A description of the leaderless or under-replicated partitions, or undefined if there are none. */
  readonly partitionTrouble: string | undefined
  readonly groups: readonly Group[]
  readonly queues: readonly Queue[]
  readonly webhooks: readonly Webhook[]
  readonly routes: readonly TopicRoute[]
  readonly schedules: readonly Json<Schedule>[]
  /** Undefined if the cluster has no archive, or its status has not loaded yet. */
  readonly archive?: ArchiveStatus | undefined
  /** The number of unresolved dead letters of the last hour, by dead-letter topic. */
  readonly deadLetters: ReadonlyMap<string, number>
}

/** A queue or a group counts as stalled if it has a backlog and has made no progress for this long. */
export const STALLED_MS = 5 * 60_000

const SEVERITY = { bad: 0, warn: 1, idle: 2 }

/** Returns the problems of the cluster, grouped into sections. Sections without problems are omitted. */
export function problemsOf(state: ClusterState): readonly Section[] {
  const { nowMs, queues, webhooks, routes, schedules } = state
  // A route is also a consumer group with the same name.
  const routeNames = new Set(routes.map(({ name }) => name))
  const groups = state.groups.filter(({ group }) => !routeNames.has(group))
  // A webhook is also a queue, whose group is the name of the webhook.
  const webhookKeys = new Set(webhooks.map(webhookKey))
  const queueByKey = new Map(queues.map((queue) => [queueKey(queue), queue]))
  const subjectOf = (queue: Queue): Subject => ({
    name: webhookKeys.has(queueKey(queue)) ? `Webhook ${queue.group}` : `Queue ${queue.topic} (${queue.group})`,
    href: hrefOf(['queues', queue.topic, queue.group]),
  })
  const ofQueue = (queue: Queue): Finding[] => {
    const backlog = webhookKeys.has(queueKey(queue)) ? undefined : backlogFinding(queue, nowMs)
    return backlog === undefined ? [] : [{ ...backlog, subject: subjectOf(queue) }]
  }
  const warnings = queues.flatMap((queue) => warningsOf(queue).map((one) => ({ ...one, subject: subjectOf(queue) })))
  const ofWebhook = (webhook: Webhook): Finding[] => {
    const name = webhook.subscription?.name ?? ''
    const finding = webhookFinding(webhook, queueByKey.get(webhookKey(webhook)), nowMs)
    return finding === undefined ? [] : [{ ...finding, subject: { name: `Webhook ${name}`, href: hrefOf(['webhooks', name]) } }]
  }
  const sections: Section[] = [
    { title: 'Cluster', href: hrefOf(['cluster']), findings: clusterFindings(state) },
    { title: 'Archive', href: hrefOf(['topics']), findings: archiveFindings(state) },
    { title: 'Webhooks', href: hrefOf(['webhooks']), findings: webhooks.flatMap(ofWebhook) },
    { title: 'Routes', href: hrefOf(['routes']), findings: routes.flatMap(routeFindings) },
    // Queue warnings have their own section, so that many stalled queues cannot push a warning about data loss out of the list.
    { title: 'Queue warnings', href: hrefOf(['queues']), findings: warnings },
    { title: 'Queues', href: hrefOf(['queues']), findings: queues.toSorted((a, b) => b.ready - a.ready).flatMap(ofQueue) },
    { title: 'Consumer groups', href: hrefOf(['groups']), findings: groups.flatMap(groupFindings) },
    { title: 'Dead letters', href: hrefOf(['topics'], { q: '.dead' }), findings: deadLetterFindings(state, subjectOf) },
    { title: 'Schedules', href: hrefOf(['queues'], { tab: 'schedules' }), findings: schedules.flatMap(scheduleFindings) },
  ]
  return sections
    .filter(({ findings }) => findings.length > 0)
    .map((section) => ({ ...section, findings: section.findings.toSorted((a, b) => SEVERITY[a.tone] - SEVERITY[b.tone]) }))
}

type Subject = NonNullable<Finding['subject']>

function webhookKey({ subscription }: Webhook): string {
  return queueKey({ topic: subscription?.topic ?? '', group: subscription?.name ?? '' })
}

function clusterFindings({ nodes, health, partitionTrouble, queues, archive, webhooks, schedules }: ClusterState): Finding[] {
  const subjectOf = (nodeId: number | string): Subject => ({ name: `Node ${nodeId}`, href: hrefOf(['cluster']) })
  const errors: Finding[] = nodes
    .filter(({ alive }) => !alive)
    .map(({ nodeId }) => ({ tone: 'bad', state: 'down', subject: subjectOf(nodeId), text: 'it sends no heartbeats', code: 'SILENT' }))
  const warnings: Finding[] = []
  // Omit a node's warning if a queue reports the same code. The queue's warning is more useful, because it links to the queue.
  const queueCodes = new Set(queues.flatMap((queue) => queue.warnings.map(({ code }) => code)))
  const seen = new Set<string>()
  const isNew = ({ code, message }: Reason): boolean => {
    const key = `${code} ${message}`
    // The archive, webhooks, blocked schedules and blocked routes have their own sections.
    if (code === 'ARCHIVE_BEHIND' && archive !== undefined) return false
    if (code.startsWith('WEBHOOK_') && webhooks.length > 0) return false
    if (code === 'SCHEDULE_BLOCKED' && schedules.length > 0) return false
    if (code === 'ROUTE_BLOCKED' || queueCodes.has(code) || seen.has(key)) return false
    // Only queue warnings are deduplicated across nodes. Any other warning is about the node that reports it, even if the texts are equal.
    if (code.startsWith('QUEUE_')) seen.add(key)
    return true
  }
  for (const { nodeId, status, reasons = [], warnings: own = [] } of health) {
    const subject = subjectOf(nodeId)
    if (status === 'unhealthy' && reasons.length === 0)
      errors.push({ tone: 'bad', state: 'unhealthy', subject, text: 'the details require the describe permission on the cluster' })
    for (const { code, message } of reasons) errors.push({ tone: 'bad', state: 'unhealthy', subject, text: message, code })
    for (const { code, message } of own.filter(isNew)) warnings.push({ tone: 'warn', state: 'warning', subject, text: message, code })
  }
  if (errors.length === 0 && partitionTrouble !== undefined) {
    const subject = { name: 'Partitions', href: hrefOf(['topics']) }
    errors.push({ tone: 'bad', state: 'degraded', subject, text: partitionTrouble, code: 'PARTITIONS' })
  }
  return [...errors, ...warnings]
}

/**
 * Returns the most important problem of a webhook, if it has one. `queue` is the queue that the webhook delivers from. It is undefined
 * until the webhook first leases records, and while the queues are not loaded.
 */
function webhookFinding({ paused, trouble, nodes }: Webhook, queue: Queue | undefined, nowMs: number): Finding | undefined {
  const backlog = queue && backlogFinding(queue, nowMs)
  if (paused) return backlog?.tone === 'idle' ? backlog : undefined
  const blocked = trouble || nodes.find((node) => node.trouble !== '')?.trouble
  if (blocked) return { tone: 'bad', state: 'blocked', text: blocked }
  const isRetrying = queue !== undefined && queue.delayed > 0
  // A failed last request counts only if it is recent or records are waiting for a retry, because an idle webhook keeps its last request in
  // its history indefinitely.
  const failure = nodes
    .flatMap(({ attempts }) => attempts.slice(0, 1))
    .find(({ problem, timeMs }) => problem !== '' && (isRetrying || nowMs - numberOf(timeMs) < RECENT_MS))
  const heldMs = Math.max(0, ...nodes.map(({ heldUntilMs }) => numberOf(heldUntilMs))) - nowMs
  const reasons = [
    ...(heldMs > 0 ? [`delivery is suspended for ${span(heldMs)} after repeated failures`] : []),
    ...(failure === undefined ? [] : [`the last request failed (${failure.problem})`]),
  ]
  if (reasons.length > 0) return { tone: 'bad', state: 'failing', text: reasons.join('; ') }
  if (backlog !== undefined || !isRetrying) return backlog
  return { tone: 'warn', state: 'retrying', text: `${plural(queue.delayed, 'record')} waiting for a retry` }
}

/** Reports a queue that has waiting jobs and is paused or stalled. */
export function backlogFinding(queue: Queue, nowMs: number): Finding | undefined {
  const { topic, ready, delayed, leased, oldestAgeMs, lastCompletedMs, lastDeadLetterMs, isPaused } = queue
  // A dead-letter topic never counts as stalled, because its records wait for an operator, not for a worker.
  if (ready + delayed === 0 || isDeadLetterTopic(topic)) return undefined
  const backlog = `${count(ready)} ready, ${count(delayed)} delayed, ${count(leased)} in flight`
  if (isPaused) return { tone: 'idle', state: 'paused', text: backlog }
  // Jobs that wait for dependencies have their own warning.
  if (ready + delayed === queue.blocked) return undefined
  const idleMs = Math.min(oldestAgeMs, nowMs - Math.max(lastCompletedMs, lastDeadLetterMs))
  return idleMs < STALLED_MS ? undefined : { tone: 'warn', state: 'stalled', text: `no job has finished for ${span(idleMs)}; ${backlog}` }
}

export function warningsOf({ warnings }: Queue): Finding[] {
  return warnings.map(({ code, message, others }) => {
    const text = others === 0 ? message : `${message} (and ${plural(others, 'more partition')})`
    return { tone: 'warn', state: 'warning', text, code }
  })
}

function groupFindings({ group, paused, members, partitions }: Group): Finding[] {
  const subject = { name: `Group ${group}`, href: hrefOf(['groups', group]) }
  const affected = partitions.filter((one) => (paused ? numberOf(one.lagRecords) > 0 : numberOf(one.noProgressMs) >= STALLED_MS))
  if (affected.length === 0) return []
  const lag = affected.reduce((sum, { lagRecords }) => sum + numberOf(lagRecords), 0)
  const backlog = `${plural(lag, 'unread record')} in ${plural(affected.length, 'partition')}`
  if (paused) return [{ tone: 'idle', state: 'paused', subject, text: backlog }]
  const idleMs = affected.reduce((most, { noProgressMs }) => Math.max(most, numberOf(noProgressMs)), 0)
  const text = `no progress for ${span(idleMs)}; ${backlog}, ${members.length === 0 ? 'no members' : plural(members.length, 'member')}`
  return [{ tone: 'warn', state: 'stalled', subject, text }]
}

/**
 * Reports the dead letters of the last hour. The counts come from the dead-letter topics. A user who may not describe those topics gets the
 * time of each queue's last dead letter instead.
 */
function deadLetterFindings({ nowMs, queues, groups, deadLetters }: ClusterState, subjectOf: (queue: Queue) => Subject): Finding[] {
  const findQueue = sourceFinder(queues)
  const findGroup = sourceFinder(
    groups.flatMap(({ group, partitions }) => [...new Set(partitions.map(({ topic }) => topic))].map((topic) => ({ topic, group }))),
  )
  const finding = (subject: Subject, text: string): Finding => ({ tone: 'warn', state: 'dead letters', subject, text })
  const lettersOf = (queue: Queue): Subject => ({
    ...subjectOf(queue),
    href: hrefOf(['queues', queue.topic, queue.group], { tab: 'dead' }),
  })
  const counted = new Set<Queue | undefined>()
  const fromTopics = [...deadLetters]
    .sort(([one, a], [other, b]) => b - a || one.localeCompare(other))
    .flatMap(([topic, letters]) => {
      const [queue, group] = [findQueue(topic), findGroup(topic)]
      counted.add(queue)
      if (letters === 0) return []
      const name = group === undefined ? `Topic ${topic}` : `Group ${group.group} (${group.topic})`
      const subject = queue === undefined ? { name, href: hrefOf(['topics', topic]) } : lettersOf(queue)
      return finding(subject, `${count(letters)} in the last hour`)
    })
  const fromQueues = queues
    .filter((queue) => !counted.has(queue) && nowMs - queue.lastDeadLetterMs < RECENT_MS)
    .map((queue) => finding(lettersOf(queue), `the last one ${span(Math.max(1000, nowMs - queue.lastDeadLetterMs))} ago`))
  return [...fromTopics, ...fromQueues]
}

function routeFindings(route: TopicRoute): Finding[] {
  const { name, paused, error } = route
  const subject = { name: `Route ${name}`, href: hrefOf(['routes', name]) }
  if (!paused) return error === '' ? [] : [{ tone: 'bad', state: 'blocked', subject, text: error }]
  const lag = totalOf(route, 'lag')
  return lag === 0 ? [] : [{ tone: 'idle', state: 'paused', subject, text: plural(lag, 'unread record') }]
}

function archiveFindings({ archive, nodes }: ClusterState): Finding[] {
  const down = new Set(nodes.filter(({ alive }) => !alive).map(({ nodeId }) => numberOf(nodeId)))
  const ofNodes = (archive?.nodeErrors ?? []).flatMap(({ nodeId, error }): Finding[] => {
    if (error === undefined || down.has(numberOf(nodeId))) return []
    return [
      {
        tone: 'warn',
        state: 'failing',
        subject: { name: `Node ${nodeId}`, href: hrefOf(['cluster']) },
        text: error.message,
        code: error.code,
      },
    ]
  })
  const ofTopics = (archive?.topics ?? []).flatMap(({ name, partitions }): Finding[] => {
    const subject = { name: `Topic ${name}`, href: hrefOf(['topics', name], { tab: 'archive' }) }
    const behind = partitions.filter((partition) => partition.behind)
    const loading = partitions.filter(({ progress }) => progress?.loading)
    if (behind.length === 0)
      return loading.length === 0
        ? []
        : [{ tone: 'warn', state: 'loading', subject, text: `${plural(loading.length, 'partition')} not readable yet` }]
    const error = errorOf(behind)
    const lag = lagMsOf(behind) === 0 ? [] : [`${bytes(pendingBytesOf(behind))} waiting for ${span(lagMsOf(behind))}`]
    const text = [...lag, error?.message ?? 'uploads are not keeping up'].join('; ')
    return [{ tone: 'warn', state: error ? 'failing' : 'behind', subject, text, ...(error && { code: error.code }) }]
  })
  return [...ofNodes, ...ofTopics]
}

function scheduleFindings({ name, paused, blocked }: Json<Schedule>): Finding[] {
  if (paused || !blocked) return []
  const subject = { name: `Schedule ${name}`, href: hrefOf(['queues'], { tab: 'schedules', q: name }) }
  return [{ tone: 'bad', state: 'blocked', subject, text: blocked }]
}
