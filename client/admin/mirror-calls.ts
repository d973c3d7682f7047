/** The implementation of `MirrorAdmin`. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MirrorGap, MirrorSettings } from '../../protocol/gen/tidemark/v1/mirror_types.ts'
import type * as wire from '../../protocol/gen/tidemark/v1/mirrors.ts'
import { checkRetentionUnit, parseDuration } from '../../protocol/text/units.ts'
import { linkAbort } from '../../runtime/abort.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { withJson } from '../json-form.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { nameOf, type TopicName } from '../topic.ts'
import type { AdminCall } from './admin-call.ts'
import { rateOf } from './cluster-admin.ts'
import { longCall, longChange } from './long-calls.ts'
import type {
  CreateMirrorOptions,
  MirrorDescription,
  MirrorPartition,
  MirrorPlan,
  MirrorSource,
  MirrorVerification,
  PromotedPartition,
  PromoteMirrorOptions,
  ResumeMirrorOptions,
  UpdateMirrorOptions,
  VerifyMirrorOptions,
} from './mirror-types.ts'
import { Attempts, change } from './changes.ts'
import { checkSelection } from '../arguments.ts'

const KNOWN: KnownOptions<UpdateMirrorOptions> = {
  from: true,
  topics: true,
  excludeTopics: true,
  groups: true,
  acls: true,
  quotas: true,
  schemaRegistry: true,
  throttle: true,
  retention: true,
  signal: true,
}

export async function createMirror(
  client: ClusterClient,
  name: string,
  options: CreateMirrorOptions,
  paused?: boolean,
): Promise<MirrorPlan> {
  checkKnown(options, { ...KNOWN, dryRun: true }, 'a mirror')
  const { from, dryRun = false, signal } = options
  if (from === undefined) throw new TidemarkError('USAGE', `mirror ${name} needs the option from`)
  checkTypes('boolean', { dryRun })
  return longChange(client, 'createMirror', { name, settings: settingsOf(options), dryRun, paused }, new Attempts({ signal }))
}

export async function updateMirror(client: ClusterClient, name: string, options: UpdateMirrorOptions): Promise<void> {
  checkKnown(options, KNOWN, 'a mirror update')
  await longChange(client, 'updateMirror', { name, settings: settingsOf(options) }, new Attempts(options))
}

export async function listMirrors(client: ClusterClient, name: string, { signal }: AdminCall): Promise<MirrorDescription[]> {
  return (await client.call('listMirrors', { name }, { signal })).mirrors.map(descriptionOf)
}

export async function describeMirror(client: ClusterClient, name: string, options: AdminCall): Promise<MirrorDescription> {
  const found = (await listMirrors(client, name, options)).find((mirror) => mirror.name === name)
  if (found === undefined) throw new TidemarkError('UNKNOWN_MIRROR', `no mirror named ${JSON.stringify(name)}`)
  return found
}

export async function verifyMirror(client: ClusterClient, name: string, options: VerifyMirrorOptions): Promise<MirrorVerification> {
  checkKnown(options, { topics: true, onProgress: true, signal: true }, 'a mirror verification')
  const names = namesOf(options.topics)
  const partitions = (await describeMirror(client, name, options)).partitions.filter(
    ({ topic }) => names.length === 0 || names.includes(topic),
  )
  const unknown = names.find((topic) => !partitions.some((one) => one.topic === topic))
  if (unknown !== undefined) throw new TidemarkError('INVALID_REQUEST', `mirror ${name} has no topic ${JSON.stringify(unknown)}`)
  const abort = linkAbort(options.signal)
  const compare = (topic: string, partition = 0, offset = 0) =>
    client.call('verifyMirror', { name, topic, partition, offset }, longCall(client, abort.signal))
  const differences: string[] = []
  let comparedBytes = 0
  try {
    await mapConcurrently(partitions, 4, async ({ topic, partition, endOffset = Number.POSITIVE_INFINITY }) => {
      // Stopping at the initial end offset bounds the work for a partition that keeps growing.
      for (let offset: number | undefined = 0; offset !== undefined && offset < endOffset;) {
        const page: wire.VerifyMirrorResponse = await compare(topic, partition, offset)
        differences.push(...page.differences)
        comparedBytes += page.comparedBytes
        options.onProgress?.({ comparedBytes })
        offset = page.nextOffset
      }
    })
    return { comparedBytes, differences: differences.sort(), groupDifferences: (await compare('')).differences.sort() }
  } finally {
    abort.abort()
    abort.release()
  }
}

export async function resumeMirror(client: ClusterClient, name: string, options: ResumeMirrorOptions): Promise<void> {
  checkKnown(options, { skipMissing: true, signal: true }, 'mirrors.resume')
  const { skipMissing = false, signal } = options
  const gaps = Array.isArray(skipMissing) ? skipMissing.map(gapOf) : []
  const { supportsGaps } = await change(client, 'resumeMirror', { name, skipMissing: skipMissing === true, gaps }, { signal })
  if (gaps.length > 0 && !supportsGaps)
    throw new TidemarkError('UPGRADE_REQUIRED', `mirror ${name} is resumed, but its gaps cannot be skipped until every node is upgraded`)
}

function gapOf(listed: Partial<MirrorPartition> | undefined): MirrorGap {
  const { topic, partition, error } = listed ?? {}
  if (typeof topic === 'string' && typeof partition === 'number' && typeof error === 'string') return { topic, partition, error }
  throw new TidemarkError('USAGE', '`skipMissing` must list blocked partitions as `mirrors.describe` returns them', { outcome: 'failed' })
}

export async function promoteMirror(client: ClusterClient, name: string, options: PromoteMirrorOptions): Promise<PromotedPartition[]> {
  checkKnown(options, { topics: true, expectedTopics: true, force: true, signal: true }, 'a promotion')
  const { topics, expectedTopics = [], force = false, signal } = options
  checkTypes('boolean', { force })
  const request = { name, topics: namesOf(topics), expectedTopics: expectedTopics.map(nameOf), force }
  const { partitions } = await longChange(client, 'promoteMirror', request, new Attempts({ signal }))
  return partitions.map(({ topic, partition, endOffset, lastTimestampMs, abortedTransactions: aborted }) => {
    const abortedTransactions = aborted.map((one) => withJson({ ...one, firstOffset: BigInt(one.firstOffset) }))
    return withJson({ topic, partition, endOffset: BigInt(endOffset), lastTimestampMs, abortedTransactions })
  })
}

function namesOf(topics: readonly TopicName[] | undefined): string[] {
  checkSelection(topics, 'topics')
  return topics?.map((topic: TopicName) => nameOf(topic)) ?? []
}

/** The error omits the value, which can be a secret. */
function checkTypes(type: 'string' | 'boolean' | 'object', options: object): void {
  for (const [name, value] of Object.entries(options))
    if (value !== undefined && typeof value !== type)
      throw new TidemarkError('USAGE', `the mirror option ${name} must have the type ${type}`)
}

export function settingsOf(options: UpdateMirrorOptions): MirrorSettings {
  const { from, topics, excludeTopics, groups, schemaRegistry, acls, quotas, retention } = options
  const texts = { topics, excludeTopics, groups, schemaRegistry }
  checkTypes('string', texts)
  checkTypes('boolean', { acls, quotas })
  const source = from === undefined ? undefined : sourceOf(typeof from === 'string' ? { brokers: from } : from)
  // 0 follows the source.
  if (retention !== undefined && Number(retention) !== 0) checkRetentionUnit(retention)
  const retentionMs = retention === undefined ? undefined : parseDuration(retention, 'retention')
  return { ...texts, source, acls, quotas, retentionMs, throttleBytesPerSecond: rateOf(options) }
}

function sourceOf(source: MirrorSource): MirrorSettings['source'] {
  checkKnown(source, { brokers: true, tls: true, sasl: true }, 'the source of a mirror')
  const tls = typeof source.tls === 'boolean' ? {} : (source.tls ?? {})
  const sasl: { mechanism?: string; user?: string; password?: string } = source.sasl ?? {}
  checkTypes('object', { tls, sasl })
  checkKnown(tls, { ca: true, cert: true, key: true, serverName: true }, '`tls` of a mirror')
  checkKnown(sasl, { mechanism: true, user: true, password: true }, '`sasl` of a mirror')
  checkTypes('string', sasl)
  const [{ ca = '', cert = '', key = '', serverName = '' }, { mechanism = '', user = '', password = '' }] = [tls, sasl]
  const brokers = String(source.brokers)
    .split(',')
    .map((address) => address.trim())
  return { brokers, tls: Boolean(source.tls), ca: String(ca), cert: String(cert), key: String(key), serverName, mechanism, user, password }
}

function descriptionOf({ settings = {}, sourceClusterId: clusterId, ...mirror }: wire.MirrorDescription): MirrorDescription {
  const { source, topics = '.*', excludeTopics = '', groups = '.*', acls = false, quotas = false } = settings
  const { brokers = [], tls = false, mechanism, user } = source ?? {}
  return {
    ...mirror,
    from: { brokers, clusterId, tls, mechanism: mechanism || undefined, user: user || undefined },
    topics,
    excludeTopics,
    groups,
    acls,
    quotas,
    schemaRegistry: settings.schemaRegistry || undefined,
    throttleBytesPerSecond: settings.throttleBytesPerSecond || undefined,
    retentionMs: settings.retentionMs || undefined,
    state: mirror.state as MirrorDescription['state'],
    lag: mirror.lag,
    remainingMs: mirror.remainingMs,
    partitions: mirror.partitions.map(({ state, endOffset, lag, error, ...one }) =>
      withJson({
        ...one,
        state: state as MirrorPartition['state'],
        endOffset: endOffset === undefined ? undefined : BigInt(endOffset),
        lag,
        error,
        isSkippable: one.isSkippable === true,
      }),
    ),
  }
}
