/** Checks the options and the inputs of a processor, and creates its topics. */
import { resolve } from 'node:path'
import { TidemarkError } from '../../protocol/errors.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { parseDuration } from '../../protocol/text/units.ts'
import { ensureTopic } from '../admin/topic-changes.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { decodeField, encodeField } from '../serialization.ts'
import { type Codec, json, type TopicRef } from '../topic.ts'
import type { Message } from '../types.ts'
import type { EntryCodecs } from './entries.ts'
import type { TimeFunction } from './inputs.ts'
import type { ProcessorOptions } from './types.ts'

export type AnyOptions = ProcessorOptions<unknown, unknown, unknown>
export type InputRefs = ReadonlyMap<string, TopicRef<unknown, unknown, never, never>>

export interface Plan {
  readonly client: ClusterClient
  readonly inputs: readonly string[]
  readonly changelog: TopicInfo
  readonly partitioner: TopicInfo['partitioner']
  readonly lateTopic: string
  readonly directory: string
  readonly time: TimeFunction | undefined
  readonly graceMs: number
  readonly idleMs: number
  readonly codecs: EntryCodecs
  readonly decodeKey: (bytes: Buffer | null) => unknown
}

const NO_RECORD = { offset: 0 }

export async function planOf(client: ClusterClient, refs: InputRefs, options: AnyOptions): Promise<Plan> {
  const { group, time, grace = '1m', idle = '10s', directory = '.tidemark-state', state = json() } = options
  const [graceMs, idleMs] = [Math.ceil(parseDuration(grace, 'grace')), parseDuration(idle, 'idle')]
  const infos = await Promise.all(refs.keys().map((name) => client.refresh(name, true)))
  const first = infos[0] as TopicInfo
  const describe = ({ name, partitions, partitioner }: TopicInfo): string =>
    `${name} has ${partitions.length} partitions with ${partitioner}`
  const other = infos.find(
    ({ partitions, partitioner }) => partitions.length !== first.partitions.length || partitioner !== first.partitioner,
  )
  if (other !== undefined) {
    const problem = `the inputs of a processor must put a key into the same partition, but ${describe(first)}, and ${describe(other)}`
    throw new TidemarkError('USAGE', `${problem}; copy one to a matching topic with a route`)
  }
  const partitions = first.partitions.length
  const changelog = await ensureTopic(client, `${group}.state`, { partitions, configs: { 'cleanup.policy': 'compact' } })
  for (const info of infos) checkPartitionCount(info, changelog)
  const late = await ensureTopic(client, `${group}.late`, { partitions })
  const keyCodec = refs.get(first.name)?.key as Codec<unknown, never>
  const codecs: EntryCodecs = {
    state: {
      encode: (value) =>
        synchronous(
          value === null || value === undefined ? state.encode(value) : encodeField(state, value, client, changelog.name, 'value'),
        ),
      decode: (bytes) => synchronous(decodeField(state, bytes, client, changelog.name, 0, NO_RECORD, 'value')),
    },
    inputValue: (topic, bytes) => decodeField(refs.get(topic)?.value as Codec<unknown, never>, bytes, client, topic, 0, NO_RECORD, 'value'),
  }
  const decodeKey = (bytes: Buffer | null): unknown => decodeField(keyCodec, bytes, client, first.name, 0, NO_RECORD, 'key')
  return {
    client,
    inputs: [...refs.keys()],
    changelog,
    partitioner: first.partitioner,
    lateTopic: late.name,
    directory: resolve(directory),
    time,
    graceMs,
    idleMs,
    codecs,
    decodeKey,
  }
}

/** Throws if the input has grown, so that some keys have moved away from their state. */
export function checkPartitionCount({ name, partitions }: TopicInfo, changelog: TopicInfo): void {
  if (partitions.length === changelog.partitions.length) return
  const problem = `topic ${name} has ${partitions.length} partitions, but the state in ${changelog.name} has ${changelog.partitions.length}`
  throw new TidemarkError('USAGE', `${problem}, so a key's state would be split; start a new group on a topic whose keys have not moved`)
}

/** Throws unless the record is in the partition that has the state of its key. */
export function checkKey({ changelog, partitioner }: Plan, { topic, partition, offset, rawKey }: Message<unknown, unknown>): void {
  const count = changelog.partitions.length
  if (rawKey === null || count === 1 || partitionForKey(partitioner, rawKey, count) === partition) return
  const problem = `the record ${topic}-${partition} at offset ${offset} is not in the partition that ${partitioner} gives its key`
  const advice = 'if the topic has grown or a producer has another partitioner, copy it to a new topic with a route, and process that'
  const record = { topic, partition, offset, nextOffset: offset + 1n }
  throw new TidemarkError('INVALID_RECORD', `${problem}, so the key's state would be split; ${advice}`, { record })
}

function synchronous<T>(result: T | null | Promise<T>): T {
  if (!(result instanceof Promise)) return result as T
  result.catch(() => {})
  throw new TidemarkError('USAGE', 'the codec of the option `state` must be synchronous')
}
