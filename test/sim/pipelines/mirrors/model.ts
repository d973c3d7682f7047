/** The invariants of a mirror. It compares the committed records of both clusters, as they were before compaction and retention. */
import { partitionOf, topicIdOf } from '../../../../broker/groups/partition-keys.ts'
import type { PromotedPartition } from '../../../../client/index.ts'
import type { Entry } from '../outcome.ts'
import { describeEntry, type Verdict } from '../verdict.ts'
import type { Clusters } from './clusters.ts'
import { Histories } from './histories.ts'
import type { MirrorPlan } from './plan.ts'
import type { Writers } from './writers.ts'

export const idOf = ({ headers }: Entry): string => headers['id'] ?? ''

const contentOf = (entry: Entry): string => JSON.stringify({ ...entry, visibleMs: 0 })

export class MirrorModel {
  readonly originals: Histories
  readonly copies: Histories
  /** The ids of the records that each group has processed, in either cluster. */
  readonly processed = { staying: new Set<string>(), moving: new Set<string>() }
  /** The ids of the local topics in which the operator has accepted missing records. */
  readonly skipping = new Set<string>()
  hasLoss = false
  /** The offset at which a first copy last started again, by local topic id. Only `expiring` can, which has one partition. */
  readonly #restarts = new Map<string, number>()
  readonly #clusters: Clusters
  readonly #plan: MirrorPlan
  readonly #verdict: Verdict

  constructor(clusters: Clusters, plan: MirrorPlan, verdict: Verdict) {
    const { source, target } = clusters
    this.#clusters = clusters
    this.#plan = plan
    this.#verdict = verdict
    this.originals = new Histories(source)
    this.copies = new Histories(target)
    target.time.every(200, () => this.#checkOffsets())
    target.onEvent = (nodeId, event, { topic, partition, cause, startOffset }) => {
      if (event === 'mirror.restarted') this.#checkRestart(nodeId, String(topic), Number(startOffset))
      if (event !== 'mirror.blocked') return
      verdict.count(`blocks: ${/has lost|replaced|created again|deleted offsets|tombstones/.exec(String(cause))?.[0]}`)
      if (!this.#mayBlock(nodeId, String(topic), Number(partition), String(cause)))
        verdict.fail('false-block', `${String(topic)}: ${String(cause)}`)
    }
  }

  /** Every copy, including deleted ones, must be a part of one history of the source. */
  checkCopies(ends: readonly PromotedPartition[]): void {
    for (const { topic, topicId, recorder } of this.copies.all) {
      const isPromoted = recorder === this.copies.latest(topic)
      const isComplete = isPromoted && this.#plan.promotion === 'planned'
      const candidates = this.originals.all.filter((one) => one.topic === topic).slice(isComplete ? -1 : 0)
      for (const partition of this.originals.latest(topic).highWatermarks.keys()) {
        const end = isPromoted ? ends.find((one) => one.topic === topic && one.partition === partition) : undefined
        const endOffset = isComplete ? Number.POSITIVE_INFINITY : Number(end?.endOffset ?? recorder.positions[partition] ?? 0)
        const mayBeAborted = (entry: Entry): boolean =>
          idOf(entry).includes('transactional') && end?.abortedTransactions.some(({ firstOffset }) => firstOffset <= entry.offset) === true
        const isDue = (entry: Entry): boolean =>
          entry.offset >= (this.#restarts.get(topicId) ?? 0) &&
          entry.offset < endOffset &&
          !this.skipping.has(topicId) &&
          (isComplete || !mayBeAborted(entry))
        const unread = [recorder, ...candidates.map((one) => one.recorder)].flatMap((one) => one.unread)
        const isUnread = ({ offset }: Entry): boolean =>
          unread.some((one) => one.partition === partition && one.from <= offset && offset < one.upTo)
        const select = (entries: Entry[]): Entry[] =>
          entries.filter((one) => one.partition === partition && idOf(one).startsWith('source') && !isUnread(one))
        const copy = select(recorder.history)
        const problems = candidates.map((one) => this.#difference(topic, select(one.recorder.history), copy, isDue))
        if (problems.includes(undefined)) this.#verdict.count(this.skipping.has(topicId) ? 'copies excused' : 'copies exact')
        else this.#verdict.fail('diverged', problems.join('; '))
        if (end !== undefined && copy.some(({ offset }) => offset >= end.endOffset)) this.#verdict.fail('copied-after-promotion', topic)
        this.#verdict.count('records copied', copy.length)
      }
    }
  }

  checkLocalWrites({ acknowledged, aborted }: Writers): void {
    const byId = Map.groupBy(
      this.copies.all.flatMap(({ recorder }) => recorder.history),
      idOf,
    )
    for (const id of [...acknowledged, ...aborted]) {
      const [count, expected] = [byId.get(id)?.length ?? 0, aborted.has(id) ? 0 : 1]
      if (count !== expected) this.#verdict.fail('local-write', `${id} is committed ${count} times, expected ${expected}`)
    }
    this.#verdict.count('local records', acknowledged.size)
  }

  #difference(topic: string, original: Entry[], copy: Entry[], isDue: (entry: Entry) => boolean): string | undefined {
    const [theirs, ours] = [new Set(original.map(contentOf)), new Set(copy.map(contentOf))]
    const foreign = copy.find((entry) => !theirs.has(contentOf(entry)))
    if (foreign !== undefined) return `the source lacks ${describeEntry(topic, foreign)}`
    const isObsolete = ({ key, value, offset, partition }: Entry): boolean => {
      // A copy begins at the source's log start offset.
      if (topic !== 'table')
        return offset < Math.min(this.originals.starts.get(`${topic}-${partition}`) ?? 0, copy[0]?.offset ?? offset + 1)
      if (original.some((later) => later.key === key && later.offset > offset)) return true
      return value === null && this.#plan.expiresTombstones && !copy.findLast((one) => one.key === key)?.value
    }
    const missing = original.find((entry) => isDue(entry) && !ours.has(contentOf(entry)) && !isObsolete(entry))
    return missing && `the copy lacks ${describeEntry(topic, missing)}`
  }

  /** A copy may skip only what the source has deleted, and must keep no record below that gap. */
  #checkRestart(nodeId: number, topic: string, startOffset: number): void {
    const { target } = this.#clusters
    const { log, topicId = '' } = target.partitionOf(target.node(nodeId), topic) ?? {}
    if (startOffset > (this.originals.starts.get(`${topic}-0`) ?? 0) || log?.logStartOffset !== log?.logEndOffset)
      this.#verdict.fail('diverged', `${topic} has a gap below offset ${startOffset}`)
    this.#restarts.set(topicId, Math.max(startOffset, this.#restarts.get(topicId) ?? 0))
    this.#verdict.count('first copies restarted')
  }

  #mayBlock(nodeId: number, topic: string, partition: number, cause: string): boolean {
    const { target } = this.#clusters
    const log = target.partitionOf(target.node(nodeId), topic, partition)?.log
    if (topic === 'lossy') return this.hasLoss
    if (topic !== 'table') return (this.originals.starts.get(`${topic}-${partition}`) ?? 0) > (log?.logEndOffset ?? 0)
    return cause.includes('tombstones') && this.#plan.expiresTombstones
  }

  /** A group could move at any time, so no local offset may ever be past a record that the group has not processed. */
  #checkOffsets(): void {
    const { nodes, oracles } = this.#clusters.target
    const shards = nodes.flatMap(({ isUp, life }) => (isUp ? (life?.inside?.broker()?.groups.shards() ?? []) : []))
    for (const [group, processed] of Object.entries(this.processed)) {
      for (const [key, { topic, offset }] of shards.flatMap(({ entities }) => [...(entities.get(group)?.state.offsets ?? [])])) {
        const [topicId, partition] = [topicIdOf(key), partitionOf(key)]
        const position = `group ${group} has offset ${offset} in ${topic}-${partition}`
        if (offset > oracles.committed(topicId, partition)) this.#verdict.fail('offset-beyond-end', position)
        const history = this.copies.all.find((one) => one.topicId === topicId)?.recorder.history
        const skipped = history?.find((one) => one.partition === partition && one.offset < offset && !processed.has(idOf(one)))
        // The source's history of `expiring` can lack records.
        if (skipped !== undefined && topic !== 'expiring')
          this.#verdict.fail('record-skipped', `${position}, past ${describeEntry(topic, skipped)}`)
      }
    }
  }
}
