/** Administration of consumer groups: lists and describes them, pauses them, and sets or deletes their offsets. */
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { type AlterConfig, ConfigScope } from '../../protocol/gen/tidemark/v1/cluster.ts'
import {
  type DeleteGroupsRequest,
  type DeleteOffsetsRequest,
  type GroupDescription as WireDescription,
  type GroupPartition as WirePartition,
  type MemberDescription as WireMember,
  GroupState as WireState,
  type ResetOffsetsRequest,
  type ResetPartitionResult,
} from '../../protocol/gen/tidemark/v1/groups.ts'
import { OffsetPosition } from '../../protocol/gen/tidemark/v1/log.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { parseTime } from '../../protocol/text/times.ts'
import { Attempts, change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { toOffset } from '../consumer/positions.ts'
import type {
  CommittedOffset,
  GroupDescription,
  GroupPartition,
  GroupState,
  GroupSummary,
  MemberDescription,
  ResetOptions,
  ResetResult,
  ResetTarget,
} from './group-descriptions.ts'
import { wireSelection } from './topic-selection.ts'
import { GroupCalls } from '../group-calls.ts'
import { withRetries } from '../../protocol/retry.ts'
import { inRequests, type UnaryCalls } from '../transport/transport.ts'
import { withAnySignal } from '../../runtime/abort.ts'
import { withJson } from '../json-form.ts'
import { argumentError, checkNames, checkObjects, isObject, showNumber } from '../arguments.ts'
import { checkCall, checkKnown } from '../known-options.ts'

export interface GroupCall {
  readonly signal?: AbortSignal
}

/** The timeout of one attempt. It is short because the coordinator may have moved to another node. */
const ATTEMPT_TIMEOUT_MS = 5000

/** Administration of consumer groups: `tidemark.admin.groups`. */
export class GroupAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists all groups of the cluster, sorted by id. */
  async list(options: GroupCall = {}): Promise<GroupSummary[]> {
    checkCall(options, 'groups.list')
    const { signal } = options
    const client = this.#client
    const deadlineMs = client.runtime.clock.monotonic() + client.requestTimeoutMs
    const found = await withRetries(client.runtime, deadlineMs, signal, async () => {
      const { addresses, epochs } = await this.#coordinators()
      const responses = await Promise.all(
        addresses.map((address) =>
          client.connection(address).call('listGroups', { states: [] }, { timeoutMs: ATTEMPT_TIMEOUT_MS, signal }),
        ),
      )
      if (responses.some(({ loadingPartitions }) => loadingPartitions.length > 0)) throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS')
      // A partition that has moved between two of the responses may be in neither.
      if ((await this.#coordinators()).epochs !== epochs) throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', 'a coordinator has moved')
      return responses.flatMap(({ groups }) => groups)
    })
    return found
      .map(({ group, state, memberCount, idleMemberCount, offsetCount, topics, paused }) => ({
        group,
        state: stateOf(state),
        memberCount,
        idleMemberCount,
        offsetCount,
        topics,
        paused,
      }))
      .sort((a, b) => (a.group < b.group ? -1 : 1))
  }

  /** Describes a group: its members, their partitions, the committed offsets and the lag. Throws `GROUP_ID_NOT_FOUND`. */
  async describe(group: string, options: GroupCall = {}): Promise<GroupDescription> {
    checkCall(options, 'groups.describe', { group })
    const request = { groups: [group], withoutLag: false }
    const { groups } = await this.#calls(group).call('describeGroups', request, options, (response) => throwIf(response.groups[0]?.error))
    const [found] = groups
    if (found === undefined) throw new TidemarkError('GROUP_ID_NOT_FOUND', `the DescribeGroups response has no entry for group ${group}`)
    return descriptionOf(found)
  }

  /** Lists the offsets that a group has committed. A group that does not exist has none. */
  async offsets(group: string, options: GroupCall = {}): Promise<CommittedOffset[]> {
    checkCall(options, 'groups.offsets', { group })
    const { partitions } = await this.#calls(group).call('fetchOffsets', { group, memberId: '', partitions: [] }, options)
    return partitions.flatMap(({ topic, partition, offset, metadata, commitTimeMs }) =>
      offset === undefined ? [] : [withJson({ topic, partition, offset: BigInt(offset), metadata, commitTimeMs })],
    )
  }

  /**
   * Resets the committed offsets of a group, by default in all its partitions. The group may have active members: they restart at the new
   * offsets, and their commits for records read before the reset are rejected. With `dryRun`, returns the new offsets without applying
   * them.
   */
  async resetOffsets(group: string, target: ResetTarget, options: ResetOptions = {}): Promise<ResetResult[]> {
    checkNames({ group })
    checkKnown(options, { topics: true, dryRun: true, confirm: true, signal: true }, 'groups.resetOffsets')
    const { dryRun = false, topics, signal } = options
    const isTarget = isObject(target)
      ? ['at', 'shift', 'group', 'offsets'].some((name) => name in target)
      : /^(earliest|latest)$/.test(target)
    if (!isTarget) throw argumentError('the target of a reset', target, "'earliest', 'latest', { at }, { shift }, { group } or { offsets }")
    const needsPlan = options.confirm !== undefined || (typeof target === 'object' && 'shift' in target)
    if (needsPlan && !dryRun) return this.#resetAsPlanned(group, target, options)
    const request = {
      group,
      dryRun,
      topics: topics === undefined ? [] : wireSelection(topics),
      target: targetOf(target, this.#client.runtime.clock.now()),
    }
    const { partitions } = dryRun
      ? await this.#calls(group).call('resetOffsets', request, { signal })
      : await this.#change(group, 'resetOffsets', (asOfVersion) => ({ ...request, asOfVersion }), new Attempts(options))
    return partitions.map(resetOf)
  }

  /**
   * Pauses a consumer group or a group of queue workers. Members finish the records in flight and receive no more until `resume`. The group
   * does not have to exist yet. Kafka consumers (members with `isKafka`) cannot be paused, but Kafka share groups can.
   */
  async pause(group: string, options: GroupCall = {}): Promise<void> {
    checkCall(options, 'groups.pause', { group })
    return this.#setPaused(group, { set: { paused: 'true' }, reset: [] }, options)
  }

  /** Resumes a paused group. */
  async resume(group: string, options: GroupCall = {}): Promise<void> {
    checkCall(options, 'groups.resume', { group })
    return this.#setPaused(group, { set: {}, reset: ['paused'] }, options)
  }

  /**
   * Deletes a group with all its offsets. Throws `NON_EMPTY_GROUP` if the group has members, and `GROUP_ID_NOT_FOUND` if it does not exist.
   */
  async delete(group: string, options: GroupCall = {}): Promise<void> {
    checkCall(options, 'groups.delete', { group })
    const attempts = new Attempts(options)
    const requestAt = (version: number | undefined): DeleteGroupsRequest => ({
      groups: [group],
      asOfVersions: version === undefined ? [] : [version],
    })
    await this.#change(group, 'deleteGroups', requestAt, attempts, ({ groups }) => {
      // An earlier attempt may have deleted the group, and its response was lost.
      if (!attempts.mayHaveCaused(groups[0]?.error, 'GROUP_ID_NOT_FOUND')) attempts.throwIf(groups[0]?.error)
    })
  }

  /**
   * Deletes the committed offsets of whole topics, or of some of their partitions. Returns the partitions whose offset was deleted. Throws
   * `GROUP_SUBSCRIBED_TO_TOPIC` while a member reads the topic.
   */
  async deleteOffsets(
    group: string,
    topics: readonly { readonly topic: string; readonly partitions?: readonly number[] }[],
    options: GroupCall = {},
  ): Promise<TopicPartition[]> {
    checkCall(options, 'groups.deleteOffsets', { group })
    const selection = wireSelection(topics, 'to delete all offsets, delete the group')
    const requestAt = (asOfVersion: number | undefined): DeleteOffsetsRequest => ({ group, topics: selection, asOfVersion })
    const attempts = new Attempts(options)
    const { partitions } = await this.#change(group, 'deleteOffsets', requestAt, attempts)
    attempts.throwIfAny(partitions)
    return partitions.map(({ topic, partition }) => ({ topic, partition }))
  }

  async #setPaused(name: string, update: Pick<AlterConfig, 'set' | 'reset'>, options: GroupCall): Promise<void> {
    const resource = { scope: ConfigScope.GROUP, name }
    const request = { resources: [{ resource, ...update }], validateOnly: false, asOfVersion: 0 }
    await change(this.#client, 'alterConfigs', request, { signal: options.signal, errorOf: ({ resources }) => resources[0]?.error })
  }

  /**
   * Converts the target to absolute offsets with a dry run, and sets those. A shift needs this too, because retrying it after a lost
   * response would apply it twice.
   */
  async #resetAsPlanned(group: string, target: ResetTarget, { confirm, ...options }: ResetOptions): Promise<ResetResult[]> {
    const before = confirm && (await this.#calls(group).call('fetchOffsets', { group, memberId: '', partitions: [] }, options))
    const planned = await this.resetOffsets(group, target, { ...options, dryRun: true })
    await confirm?.(planned)
    const done = new Map<string, ResetResult>()
    try {
      for (const offsets of inRequests(planned.filter(({ error }) => error === undefined))) {
        // The first request changes the version itself.
        const results = await (before !== undefined && done.size === 0
          ? this.#resetAsOf(group, { offsets }, before.version, options)
          : this.resetOffsets(group, { offsets }, options))
        for (const result of results) done.set(`${result.partition} ${result.topic}`, result)
      }
    } catch (error) {
      throw done.size > 0 ? withOutcome(TidemarkError.from(error), 'indeterminate') : error
    }
    return planned.map((plan) => {
      const result = done.get(`${plan.partition} ${plan.topic}`)
      if (result === undefined) return plan
      // After a lost response, the retry finds the new offset already set and reports it as `previous`. Use the value from the dry run
      // instead.
      const previous = result.previous === result.offset ? plan.previous : result.previous
      return withJson({ ...result, previous, isClamped: plan.isClamped || result.isClamped })
    })
  }

  /** Makes one attempt, because neither a conflict nor a new coordinator would accept the version later. */
  async #resetAsOf(group: string, target: ResetTarget, asOfVersion: number | undefined, options: GroupCall): Promise<ResetResult[]> {
    const { runtime, requestTimeoutMs: timeoutMs, closed } = this.#client
    const request = { group, dryRun: false, topics: [], target: targetOf(target, runtime.clock.now()), asOfVersion }
    const attempts = new Attempts(options)
    const send = (signal: AbortSignal) => attempts.record(() => this.#calls(group).once('resetOffsets', request, { signal, timeoutMs }))
    try {
      return (await attempts.run(() => withAnySignal([attempts.signal, closed], send))).partitions.map(resetOf)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      throw error.code === 'INVALID_UPDATE_VERSION' ? withOutcome(error, 'failed') : error
    }
  }

  /**
   * Sends a change to the group's coordinator, with retries. Each attempt first reads the group's version and includes it in the request,
   * so that a delayed attempt cannot overwrite a later change.
   */
  #change<Name extends 'resetOffsets' | 'deleteGroups' | 'deleteOffsets'>(
    group: string,
    name: Name,
    requestAt: (version: number | undefined) => UnaryCalls[Name][0],
    attempts: Attempts,
    check?: (response: UnaryCalls[Name][1]) => void,
  ): Promise<UnaryCalls[Name][1]> {
    const { runtime, requestTimeoutMs, closed } = this.#client
    const calls = this.#calls(group)
    const deadlineMs = runtime.clock.monotonic() + requestTimeoutMs
    const send = (signal: AbortSignal): Promise<UnaryCalls[Name][1]> =>
      withRetries(runtime, deadlineMs, signal, async () => {
        const timeoutMs = Math.max(1, Math.min(ATTEMPT_TIMEOUT_MS, deadlineMs - runtime.clock.monotonic()))
        const { version } = await calls.once('fetchOffsets', { group, memberId: '', partitions: [] }, { signal, timeoutMs })
        return attempts.record(() => calls.once(name, requestAt(version), { signal, timeoutMs }, check))
      })
    return attempts.run(() => withAnySignal([attempts.signal, closed], send))
  }

  #calls(group: string): GroupCalls {
    return new GroupCalls(this.#client, group)
  }

  /** The addresses of the group coordinators: the leaders of `__consumer_offsets`. That topic does not exist until a group is used. */
  async #coordinators(): Promise<{ readonly addresses: string[]; readonly epochs?: string }> {
    try {
      const { partitions } = await this.#client.refresh(CONSUMER_OFFSETS_TOPIC)
      const missing = partitions.findIndex(({ address }) => address === undefined)
      if (missing >= 0)
        throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `partition ${missing} of ${CONSUMER_OFFSETS_TOPIC} has no leader`)
      const addresses = [...new Set(partitions.flatMap(({ address }) => address ?? []))]
      return { addresses, epochs: partitions.map(({ leaderEpoch }) => leaderEpoch).join() }
    } catch (error) {
      if (TidemarkError.is(error) && error.code === 'UNKNOWN_TOPIC') return { addresses: [] }
      if (!TidemarkError.is(error) || error.code !== 'TOPIC_AUTHORIZATION_FAILED') throw error
      // The caller lacks permission to describe the internal topic, so query every live broker instead.
      const { nodes } = await this.#client.describeCluster({})
      const brokers = nodes.filter(({ alive, roles }) => alive && roles.includes('broker'))
      return { addresses: brokers.map(({ host, port }) => formatAddress(host, port)) }
    }
  }
}

function throwIf(error: Parameters<typeof fromErrorDetail>[0] | undefined): void {
  if (error !== undefined) throw fromErrorDetail(error)
}

function stateOf(state: WireState): GroupState {
  switch (state) {
    case WireState.EMPTY:
      return 'empty'
    case WireState.STABLE:
      return 'stable'
    case WireState.RECONCILING:
      return 'reconciling'
    default:
      return 'unknown'
  }
}

function targetOf(target: ResetTarget, nowMs: number): NonNullable<ResetOffsetsRequest['target']> {
  if (target === 'earliest') return { $case: 'position', value: OffsetPosition.EARLIEST }
  if (target === 'latest') return { $case: 'position', value: OffsetPosition.LATEST }
  if ('at' in target) return { $case: 'timestampMs', value: parseTime(target.at, nowMs) }
  if ('shift' in target && !Number.isSafeInteger(target.shift))
    throw new TidemarkError('USAGE', `\`shift\` is ${showNumber(target.shift)}, expected a number of records`)
  if ('shift' in target) return { $case: 'shift', value: target.shift }
  if ('group' in target) return { $case: 'fromGroup', value: target.group }
  checkObjects(target.offsets, '`offsets`')
  const partitions = target.offsets.map(({ topic, partition, offset }) => ({ topic, partition, offset: toOffset(offset) }))
  return { $case: 'offsets', value: { partitions } }
}

function resetOf({ topic, partition, error, previousOffset, offset, clamped, memberId }: ResetPartitionResult): ResetResult {
  return withJson({
    topic,
    partition,
    error: fromErrorDetail(error),
    previous: previousOffset === undefined ? undefined : BigInt(previousOffset),
    offset: BigInt(offset),
    isClamped: clamped,
    memberId,
  })
}

function descriptionOf({
  group,
  state,
  assignor,
  groupEpoch,
  members,
  partitions,
  emptySinceMs,
  coordinatorId,
  paused,
  filterMismatchTopics,
}: WireDescription): GroupDescription {
  return {
    group,
    state: stateOf(state),
    assignor,
    epoch: groupEpoch,
    coordinatorId,
    emptySinceMs,
    members: members.map(memberOf),
    partitions: partitions.map(partitionOf),
    paused,
    ...(filterMismatchTopics.length > 0 && { filterMismatchTopics }),
  }
}

function memberOf(member: WireMember): MemberDescription {
  const { memberId, instanceId, clientId, peer, memberEpoch, topics, topicPattern, pendingPartitions, silentMs } = member
  const partitionsOf = (bundles: WireMember['assignment']): TopicPartition[] =>
    bundles.flatMap(({ topic, partitions }) => partitions.map((partition) => ({ topic, partition })))
  return {
    memberId,
    instanceId,
    clientId,
    peer,
    epoch: memberEpoch,
    topics,
    topicPattern,
    assigned: partitionsOf(member.assignment),
    revoking: partitionsOf(member.revoking),
    pendingPartitions,
    isIdle: member.idle,
    isAway: member.away,
    silentMs,
    sessionTimeoutMs: member.sessionTimeoutMs,
    rebalanceTimeoutMs: member.rebalanceTimeoutMs,
    isKafka: member.kafka,
  }
}

function partitionOf(partition: WirePartition): GroupPartition {
  const { topic, memberId, metadata, commitTimeMs, lagMs, noProgressMs, error } = partition
  return withJson({
    topic,
    partition: partition.partition,
    memberId,
    metadata,
    commitTimeMs,
    lagMs,
    noProgressMs,
    committed: bigOrNone(partition.committedOffset),
    logStart: bigOrNone(partition.logStartOffset),
    highWatermark: bigOrNone(partition.highWatermark),
    lag: bigOrNone(partition.lagRecords),
    blocked: bigOrNone(partition.blockedRecords),
    error: fromErrorDetail(error),
  })
}

function bigOrNone(offset: number | undefined): bigint | undefined {
  return offset === undefined ? undefined : BigInt(offset)
}
