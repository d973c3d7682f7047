/** Compares the batches and transaction outcomes of a copy with its source, one page per call. */
import { isCopying, topicsOfMirror } from '../../../controller/metadata/mirror-state.ts'
import { abortedLookup, readWithAborted } from '../../../log/transactions/committed-reads.ts'
import { totalBytes } from '../../../protocol/bytes/buffers.ts'
import type { VerifyMirrorRequest, VerifyMirrorResponse } from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import { readLastOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { doubledMs, sleep } from '../../../protocol/retry.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { Sent } from '../../records/method.ts'
import { THIS_NODE } from '../../records/router.ts'
import { describeDifference, readPage, type SourcePage } from '../outcomes.ts'
import { type Link, withLink } from '../services.ts'
import { checkNotHidden, readOffsets, sourceError, type SourcePartition } from '../source.ts'
import { beginChange } from './mirrors.ts'
import { existingMirror, type MirrorDeps, onCoordinators, SOURCE_CALL_TIMEOUT_MS } from './nodes.ts'

const PAGE_BYTES = 4 * 1024 * 1024
const DELAY_MAX_MS = 30_000

/** Kafka responds without records while a read from its tiered storage is slow or over the quota. A page is tried on two connections. */
const EMPTY_FETCHES_MS = SOURCE_CALL_TIMEOUT_MS / 3

export async function verifyMirror(
  context: RequestContext,
  broker: MirrorDeps,
  request: VerifyMirrorRequest,
): Promise<Sent<VerifyMirrorResponse>> {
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
  const options = { timeoutMs: SOURCE_CALL_TIMEOUT_MS, retryMs: router.failoverMs }
  return router.callLeader({ ...THIS_NODE, signal: context.signal }, request, 'MirrorNodes/CompareMirrorPage', request, options)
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
  const running = broker.mirrors.linkOf(name)
  // The running mirror saves a connection for each page, but its metadata can be outdated.
  const result = running && (await compare(running).catch(() => undefined))
  return result?.differences.length === 0 ? result : withLink(broker, existingMirror(broker, name), compare)
}

async function comparePage(link: Link, led: Partition, offset: number): Promise<VerifyMirrorResponse> {
  const { broker, source, cluster } = link
  const differs = (text: string): VerifyMirrorResponse => ({ differences: [`${led.name}: ${text}`], comparedBytes: 0 })
  const { ends = [], sourceTopicId } = broker.view.image.topics.get(led.topic)?.mirror ?? {}
  const copiedEnd = ends.length === 0 ? led.highWatermark : (ends[led.partition]?.endOffset ?? 0)
  // The copy follows the source, so a transaction that has ended here before the source is read must have ended there.
  const { stableOffset } = led
  const located = cluster.topics.get(led.topic)?.partitions[led.partition]
  if (copiedEnd === 0) return { differences: [], comparedBytes: 0 }
  await checkNotHidden(source, cluster, [led.topic])
  if (located === undefined || (sourceTopicId || located.topicId) !== located.topicId) return differs('the source has deleted the topic')
  const lookUp = async (which: 'start' | 'stable' | 'end'): Promise<number> => (await readOffsets(source, [located], which))(located)
  const [sourceStart, sourceStable] = await Promise.all([lookUp('start'), lookUp('stable')])
  // The markers of all transactions below `sourceStable` are below this offset.
  const sourceEnd = await lookUp('end')
  if (sourceEnd < copiedEnd) return differs(`the source ends at offset ${sourceEnd}, and the copy at ${copiedEnd}`)
  const from = Math.max(offset, sourceStart, led.records.logStartOffset)
  if (from >= copiedEnd) return { differences: [], comparedBytes: 0 }
  const theirs = await fetchPage(link, located, from, sourceStable)
  if (theirs === undefined) return { differences: [], comparedBytes: 0, nextOffset: from }
  const { batches, aborted } = await readWithAborted(led.records, from, PAGE_BYTES, copiedEnd)
  const read = batches.flatMap(splitBatches)
  const end = Math.min(copiedEnd, ...[...theirs.batches.slice(-1), ...read.slice(-1)].map((batch) => readLastOffset(batch) + 1))
  const inPage = (batch: Buffer): boolean => readLastOffset(batch) >= from && readLastOffset(batch) < end
  const [ours, transactionOf] = [read.filter(inPage), abortedLookup(aborted)]
  const hasAllMarkers = (ends.length === 0 ? led.highWatermark : copiedEnd) >= sourceEnd
  const difference = await describeDifference(
    {
      batches: theirs.batches.filter(inPage),
      isAborted: (batch) => theirs.aborted.has(batch),
      stableOffset: sourceStable,
      // A last stable offset at the log start can belong to a transaction whose records are deleted.
      openOffset: sourceStable > sourceStart || sourceStart === 0 ? sourceStable : undefined,
    },
    {
      batches: ours,
      isAborted: (batch) => transactionOf(batch) !== undefined,
      stableOffset,
      openOffset: hasAllMarkers && led.stableOffset === stableOffset ? stableOffset : undefined,
    },
    isCompacted(led.config),
  )
  if (difference !== undefined) return differs(difference)
  return { differences: [], comparedBytes: totalBytes(ours), nextOffset: end < copiedEnd ? end : undefined }
}

/** Returns a batch at or after `offset`, with outcomes below `stableOffset`. Returns undefined if the source's quota refuses the fetch. */
async function fetchPage(
  { broker: { runtime }, mirror, source, signal }: Link,
  located: SourcePartition,
  offset: number,
  stableOffset: number,
): Promise<SourcePage | undefined> {
  const rate = mirror.settings?.throttleBytesPerSecond || Number.POSITIVE_INFINITY
  const deadlineMs = runtime.clock.monotonic() + EMPTY_FETCHES_MS
  for (let attempt = 0; ; attempt++) {
    // If compaction has removed everything up to the last stable offset, only an uncommitted read returns a batch.
    const isReadCommitted = offset < stableOffset && attempt % 4 < 3
    const limits = { maxBytes: Math.min(PAGE_BYTES, rate), maxWaitMs: 500, isReadCommitted }
    const { partitions, throttleMs } = await (await source.broker(located.leader)).fetch([{ ...located, offset }], limits)
    const [fetched] = partitions
    const delayMs = Math.max(throttleMs, (1000 * (fetched?.records.length ?? 0)) / rate)
    if (delayMs > 0) await sleep(Math.min(DELAY_MAX_MS, Math.ceil(delayMs)), runtime.timers, signal)
    if (fetched === undefined) return undefined
    const page = readPage(fetched)
    const first = page.batches.find((batch) => readLastOffset(batch) >= offset)
    if (first !== undefined && (isReadCommitted || readLastOffset(first) >= stableOffset)) return page
    if (fetched.error !== undefined || runtime.clock.monotonic() > deadlineMs) {
      const name = `${located.topic}-${located.partition}`
      throw sourceError(`cannot fetch offset ${offset} of ${name}: the source returned ${fetched.error ?? 'no records'}`)
    }
    await sleep(doubledMs(10, attempt, 1000), runtime.timers, signal)
  }
}
