/** Compares a copy with its source, one page per call. */
import { isCopying, topicsOfMirror } from '../../../controller/metadata/mirror-state.ts'
import { totalBytes } from '../../../protocol/buffers.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { sleep } from '../../../protocol/retry.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Partition } from '../../partitions/partition.ts'
import { THIS_NODE } from '../../records/router.ts'
import { importBatches } from '../batches.ts'
import { firstDifference } from '../compare.ts'
import { type Link, type VerifyMirrorRequest, type VerifyMirrorResponse, withLink } from '../services.ts'
import { checkNotHidden, readOffsets, sourceError } from '../source.ts'
import { beginChange } from './mirrors.ts'
import { existingMirror, type MirrorDeps, onCoordinators, SOURCE_CALL_TIMEOUT_MS } from './nodes.ts'

const PAGE_BYTES = 4 * 1024 * 1024
const DELAY_MAX_MS = 30_000

export async function verifyMirror(
  context: RequestContext,
  broker: MirrorDeps,
  request: VerifyMirrorRequest,
): Promise<VerifyMirrorResponse> {
  const { name, topic } = request
  const { router, view } = broker
  await beginChange(context, broker)
  existingMirror(broker, name)
  if (topic === '') {
    const topics = topicsOfMirror(view.image, name).filter((one) => isCopying(one) && visibleTo(context.access)(one.name))
    return {
      differences: await router.retry(context, router.failoverMs, () => onCoordinators(broker, name, topics, 'compare')),
      comparedBytes: 0,
    }
  }
  context.access.check('describe', 'topic', topic)
  if (view.image.topics.get(topic)?.mirror?.name !== name)
    throw invalidRequest(`mirror ${name} has no topic ${JSON.stringify(topic.slice(0, 300))}`)
  return router.toLeader({ ...THIS_NODE, signal: context.signal }, request, {
    kind: 'read',
    timeoutMs: SOURCE_CALL_TIMEOUT_MS,
    retryMs: router.failoverMs,
    local: () => compareMirrorPage(broker, request),
    remote: (node) => node.compareMirrorPage(request),
  })
}

export async function compareMirrorPage(
  broker: MirrorDeps,
  { name, topic, partition, offset }: VerifyMirrorRequest,
): Promise<VerifyMirrorResponse> {
  broker.checkServing()
  const led = broker.partitions.find(topic, partition, undefined)
  led.checkLeadership(undefined)
  led.checkWatermarkKnown()
  const compare = (link: Link): Promise<VerifyMirrorResponse> => comparePage(link, led, offset)
  const running = broker.lazyMirrors.present?.linkOf(name)
  // The running mirror saves a connection for each page, but its metadata can be outdated.
  const result = running && (await compare(running).catch(() => undefined))
  return result?.differences.length === 0 ? result : withLink(broker, existingMirror(broker, name), compare)
}

async function comparePage(
  { broker, mirror, source, cluster, signal }: Link,
  led: Partition,
  offset: number,
): Promise<VerifyMirrorResponse> {
  const differs = (text: string): VerifyMirrorResponse => ({ differences: [`${led.name}: ${text}`], comparedBytes: 0 })
  const { ends = [], sourceTopicId } = broker.view.image.topics.get(led.topic)?.mirror ?? {}
  const copiedEnd = ends.length === 0 ? led.highWatermark : (ends[led.partition]?.endOffset ?? 0)
  const located = cluster.topics.get(led.topic)?.partitions[led.partition]
  if (copiedEnd === 0) return { differences: [], comparedBytes: 0 }
  await checkNotHidden(source, cluster, [led.topic])
  if (located === undefined || (sourceTopicId || located.topicId) !== located.topicId) return differs('the source has deleted the topic')
  const [startOf, endOf] = await Promise.all([readOffsets(source, [located], 'start'), readOffsets(source, [located], 'end')])
  if (endOf(located) < copiedEnd) return differs(`the source ends at offset ${endOf(located)}, and the copy at ${copiedEnd}`)
  const from = Math.max(offset, startOf(located), led.records.logStartOffset)
  if (from >= copiedEnd) return { differences: [], comparedBytes: 0 }
  const rate = mirror.settings?.throttleBytesPerSecond || Number.POSITIVE_INFINITY
  const limits = { maxBytes: Math.min(PAGE_BYTES, rate), maxWaitMs: 500 }
  const {
    partitions: [fetched],
    throttleMs,
  } = await (await source.broker(located.leader)).fetch([{ ...located, offset: from }], limits)
  const delayMs = Math.max(throttleMs, (1000 * (fetched?.records.length ?? 0)) / rate)
  if (delayMs > 0) await sleep(Math.min(DELAY_MAX_MS, Math.ceil(delayMs)), broker.runtime.timers, signal)
  if (fetched === undefined) return { differences: [], comparedBytes: 0, nextOffset: from }
  const theirs = importBatches(fetched.records).filter((batch) => readLastOffset(batch) >= from)
  if (theirs.length === 0)
    throw sourceError(`cannot fetch offset ${from} of ${led.name}: the source returned ${fetched.error ?? 'no records'}`)
  const ours = (await led.records.read(from, PAGE_BYTES, copiedEnd)).flatMap(splitBatches)
  const end = Math.min(copiedEnd, ...[...theirs.slice(-1), ...ours.slice(-1)].map((batch) => readLastOffset(batch) + 1))
  const inPage = (batches: Buffer[]): Buffer[] => batches.filter((batch) => readLastOffset(batch) < end)
  const at = await firstDifference(inPage(theirs), inPage(ours), isCompacted(led.config))
  if (at !== undefined) return differs(`the batch at offset ${at} differs from the source`)
  return { differences: [], comparedBytes: totalBytes(inPage(ours)), nextOffset: end < copiedEnd ? end : undefined }
}
