/** Lists, redrives and drops dead letters, one page per request. Each page runs on the coordinator of its dead-letter partition. */
import type { MetadataImage, TopicMetadata } from '../../../controller/metadata/image.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import type {
  DropDeadLettersRequest,
  ListDeadLettersRequest,
  RedriveDeadLettersRequest,
} from '../../../protocol/gen/tidemark/v1/dead_letters.ts'
import { type Cursor, decodeCursor, encodeCursor } from '../../../protocol/jobs/dead-letter-cursor.ts'
import { targetGroupOf } from '../../../protocol/jobs/dead-letter-targets.ts'
import { deadLetterTopic, deadLetterTopics } from '../../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { validateGroupId, validateTopicName } from '../../../protocol/naming/names.ts'
import { type Access, authorize, type Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import { checkLength, invalidRequest } from '../../limits/request-checks.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import { type LetterQueueName, queueIdOf } from '../dead-letters/letter-queue.ts'
import { EMPTY_PAGE, type Page, type PageRequest } from '../dead-letters/page.ts'
import type { PagesDeps } from '../dead-letters/pages.ts'

type DeadTopic = TopicMetadata & Pick<LetterQueueName, 'targetGroup'>

/** Timeout of one attempt on another node. */
const TIMEOUT_MS = 20_000

const REQUEST_ID_LENGTH_MAX = 64

const METHODS = {
  list: 'DeadLetters/ListDeadLetters',
  redrive: 'DeadLetters/RedriveDeadLetters',
  drop: 'DeadLetters/DropDeadLetters',
} as const

export function listDeadLetters(context: RequestContext, broker: PagesDeps, request: ListDeadLettersRequest): Promise<Page> {
  return deadLetterPage(context, broker, { ...request, action: 'list', dryRun: true, includeLetters: !request.countOnly, requestId: '' })
}

export function redriveDeadLetters(context: RequestContext, broker: PagesDeps, request: RedriveDeadLettersRequest): Promise<Page> {
  return deadLetterPage(context, broker, { ...request, action: 'redrive' })
}

export function dropDeadLetters(context: RequestContext, broker: PagesDeps, request: DropDeadLettersRequest): Promise<Page> {
  return deadLetterPage(context, broker, { ...request, action: 'drop' })
}

async function deadLetterPage(context: RequestContext, broker: PagesDeps, given: PageRequest): Promise<Page> {
  broker.checkServing()
  const { topic, group, dryRun } = given
  const onQueue = queuePermissions(given)
  authorize(context.access, onQueue)
  validate(given)
  const start = given.pageToken === '' ? undefined : decodeCursor(given.pageToken)
  const deadTopics = await findDeadTopics(broker, given, start)
  const permissions = [...onQueue, ...authorizeDeadTopics(context.access, given, deadTopics)]
  const deadTopic = start === undefined ? deadTopics[0] : deadTopics.find(({ topicId }) => topicId === start.topicId)
  if (start !== undefined && deadTopic?.partitions[start.partition] === undefined)
    throw invalidRequest(`page_token is not for the dead letters of ${topic} and group ${group}, or their topic was deleted`)
  if (deadTopic === undefined) {
    if (broker.view.image.topics.has(topic) || !context.access.allows('describe', 'topic', topic)) return EMPTY_PAGE
    throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`, { outcome: 'failed' })
  }
  const cursor = start ?? { topicId: deadTopic.topicId, partition: 0, offset: 0 }
  const name = { topic, group, deadTopic, targetGroup: deadTopic.targetGroup, partition: cursor.partition }
  // Generate an idempotency key if the client sent none, because the router may retry the request too.
  const requestId = given.requestId || broker.runtime.random.bytes(12).toString('base64url')
  const request = { ...given, pageToken: encodeCursor(cursor), requestId }
  const response = await callCoordinator(broker, queueIdOf(name), METHODS[given.action], request, {
    caller: context,
    kind: dryRun ? 'read' : 'idempotent',
    permissions,
    timeoutMs: TIMEOUT_MS,
    retryMs: broker.router.failoverMs,
    local: async () => {
      const { upTo, endOffset, ...page } = await broker.deadLetters.run(context, name, cursor, request)
      const next = upTo < endOffset ? { ...cursor, offset: upTo, endOffset, stopOffset: undefined } : nextPartition(deadTopics, cursor)
      const samePageToken = encodeCursor({ ...cursor, endOffset, stopOffset: upTo })
      return { ...page, nextPageToken: next === undefined ? '' : encodeCursor(next), samePageToken }
    },
  })
  return { ...EMPTY_PAGE, ...response }
}

/** The permissions that the request needs in addition to `read` on the dead-letter topic. */
function queuePermissions({ action, topic, group, dryRun }: PageRequest): Permission[] {
  const onGroup: Permission = [action === 'list' ? 'describe' : 'read', 'group', group]
  return action === 'redrive' && !dryRun ? [onGroup, ['write', 'topic', topic]] : [onGroup]
}

/** Checks and returns the permissions on all of the queue's dead-letter topics. Omitting a topic instead would hide its letters. */
function authorizeDeadTopics(access: Access, { action, topic, group }: PageRequest, deadTopics: readonly DeadTopic[]): Permission[] {
  // The error must not reveal that a hidden topic exists.
  const isHidden = !access.allows('describe', 'topic', topic) && deadTopics.every(({ targetGroup }) => targetGroup !== undefined)
  const permissions: Permission[] = deadTopics.length === 0 || isHidden ? [['read', 'topic', deadLetterTopic(topic, group)]] : []
  authorize(access, permissions)
  for (const { name, targetGroup } of deadTopics) {
    permissions.push(['read', 'topic', name])
    if (targetGroup === undefined) continue
    checkIndirect(access, 'read', name, `a current or former dead-letter target of topic ${topic}`)
    permissions.push([action === 'list' ? 'describe' : 'read', 'group', targetGroup])
  }
  authorize(access, permissions)
  return permissions
}

function validate({ topic, group, requestId, dryRun, includeLetters }: PageRequest): void {
  validateTopicName(topic)
  validateGroupId(group)
  if (isInternalTopic(topic)) throw invalidRequest(`topic ${topic} is internal and has no dead letters`)
  checkLength('request_id', requestId, REQUEST_ID_LENGTH_MAX)
  if (!dryRun && includeLetters) throw invalidRequest('include_letters requires dry_run')
}

/**
 * Returns the queue's existing dead-letter topics. For the first page, the metadata is refreshed first, because a topic may have just been
 * created.
 */
async function findDeadTopics(
  { view, catchUp }: PagesDeps,
  { topic, group }: PageRequest,
  start: Cursor | undefined,
): Promise<DeadTopic[]> {
  const find = (): DeadTopic[] => [
    ...deadLetterTopics(topic, group).flatMap((name) => view.image.topics.get(name) ?? []),
    ...targetsOf(view.image, topic),
  ]
  const isKnown = find().some(({ topicId, partitions }) => topicId === start?.topicId && start.partition < partitions.length)
  if (isKnown || (await catchUp.sync()) || (start === undefined && find().length > 0)) return find()
  throw new TidemarkError('UNAVAILABLE', `cannot determine whether topic ${topic} has dead letters: no controller is reachable`, {
    outcome: 'failed',
  })
}

/** The former and current dead-letter targets of a topic that still exist. */
function targetsOf(image: MetadataImage, topic: string): DeadTopic[] {
  const { config, deadLetters } = image.topics.get(topic) ?? {}
  const former = deadLetters?.formerTopicIds.map((topicId) => topicById(image, topicId)) ?? []
  const targets = new Set([...former, image.topics.get(config?.deadLetterTopic ?? '')])
  return [...targets].flatMap((target) => (target === undefined ? [] : { ...target, targetGroup: targetGroupOf(target) }))
}

function nextPartition(deadTopics: readonly TopicMetadata[], { topicId, partition }: Cursor): Cursor | undefined {
  const at = deadTopics.findIndex((topic) => topic.topicId === topicId)
  if (partition + 1 < (deadTopics[at]?.partitions.length ?? 0)) return { topicId, partition: partition + 1, offset: 0 }
  const next = deadTopics[at + 1]
  return next && { topicId: next.topicId, partition: 0, offset: 0 }
}
