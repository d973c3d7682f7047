/**
 * Checks consumer groups: each partition has one owner, no record is skipped, and committed offsets do not decrease.
 *
 * Assignment epochs define the order: once a partition is assigned in an epoch, operations of lower epochs are invalid. A member must check
 * its ownership between deliveries, so one delivery may be in progress when another member takes over. Only the old owner's second delivery
 * after the takeover is therefore an anomaly.
 *
 * Kafka consumers do not check their ownership between deliveries. They process fetched records until the coordinator reports the
 * rebalance, and only their commits are rejected. `check-kafka-commits.ts` checks their accepted commits.
 */
import type { Anomaly } from './anomalies.ts'
import { endOf } from './check-order.ts'
import type { At, Entry } from './history.ts'

interface Take {
  readonly process: string
  readonly epoch: number
  readonly t: number
}

interface Commit {
  readonly process: string
  readonly at: At
  readonly epoch: number | undefined
  readonly invokedMs: number
}

/** The state of one partition in one group. */
class PartitionState {
  readonly takes = new Map<number, Take>()
  newest: Take | undefined
  /** The highest committed offset of each assignment epoch, known from an acknowledged commit or from a query during that epoch. */
  readonly committed = new Map<number, number>()
  /** The offset after the last record delivered to any member. */
  delivered = 0
  /** For each former owner of the partition, the number of deliveries that it received after the current owner took over. */
  readonly late = new Map<string, number>()
}

export function checkGroups(history: readonly Entry[]): Anomaly[] {
  return new GroupCheck().check(history)
}

class GroupCheck {
  readonly #anomalies: Anomaly[] = []
  readonly #groupOf = new Map<string, string>()
  /** Processes that are Kafka consumers. */
  readonly #ofKafka = new Set<string>()
  readonly #shared = new Map<string, PartitionState>()
  readonly #commits = new Map<string, Commit>()
  /** The group whose committed offsets each query reads, keyed by process and operation id. */
  readonly #asked = new Map<string, string>()

  check(history: readonly Entry[]): Anomaly[] {
    for (const entry of history) {
      const { process } = entry
      if (entry.op === 'start' && entry.role === 'member') {
        this.#groupOf.set(process, entry.group)
        if (entry.library !== undefined) this.#ofKafka.add(process)
      }
      if (entry.op === 'look' && entry.type === 'invoke' && typeof entry.what === 'object')
        this.#asked.set(`${process} ${entry.id}`, entry.what.group)
      else if (entry.op === 'look' && entry.type === 'ok') this.#told(this.#asked.get(`${process} ${entry.id}`), entry.at)
      if (!this.#groupOf.has(process)) continue
      if (entry.op === 'take') this.#took(process, entry.at, entry.epoch, entry.t)
      else if (entry.op === 'poll') this.#polled(process, entry.partition, entry.epoch ?? -1, endOf(entry.records))
      else if (entry.op === 'commit' && entry.type === 'invoke')
        this.#commits.set(`${process} ${entry.id}`, { process, at: entry.at, epoch: entry.epoch, invokedMs: entry.t })
      else if (entry.op === 'commit' && entry.type === 'ok') this.#committed(`${process} ${entry.id}`)
    }
    return this.#anomalies
  }

  #took(process: string, [partition, offset]: At, epoch: number, t: number): void {
    const { name, shared } = this.#of(process, partition)
    const other = shared.takes.get(epoch)
    if (other !== undefined && other.process !== process)
      this.#say('double-ownership', `${name} in epoch ${epoch} is given to ${other.process} and to ${process}`)
    const take = { process, epoch, t }
    shared.takes.set(epoch, take)
    for (const [earlier, committed] of shared.committed)
      if (earlier < epoch && offset < committed && !this.#ofKafka.has(process))
        this.#say(
          'offset-regress',
          `${name} was committed up to ${committed} in epoch ${earlier}, and ${process} begins at ${offset} in epoch ${epoch}`,
        )
    if (offset > shared.delivered)
      this.#say('poll-skip', `${name} was delivered up to ${shared.delivered}, and ${process} goes on at ${offset}`)
    if (shared.newest === undefined || epoch > shared.newest.epoch) {
      shared.newest = take
      shared.late.clear()
    }
  }

  /**
   * Records the committed offsets that a query returned. They are attributed to the latest assignment epoch, because automatic commits do
   * not appear in the history.
   */
  #told(group: string | undefined, found: readonly At[]): void {
    if (group === undefined) return
    for (const [partition, offset] of found) {
      const { newest, committed } = this.#shared.get(`${group} ${partition}`) ?? new PartitionState()
      if (newest !== undefined) committed.set(newest.epoch, Math.max(offset, committed.get(newest.epoch) ?? 0))
    }
  }

  #polled(process: string, partition: number, epoch: number, end: number): void {
    const { name, shared } = this.#of(process, partition)
    shared.delivered = Math.max(shared.delivered, end)
    const { newest } = shared
    if (newest === undefined || newest.epoch <= epoch || newest.process === process || this.#ofKafka.has(process)) return
    const count = (shared.late.get(process) ?? 0) + 1
    shared.late.set(process, count)
    if (count === 2)
      this.#say(
        'double-ownership',
        `${process} goes on with ${name} in epoch ${epoch} while ${newest.process} has it in epoch ${newest.epoch}`,
      )
  }

  #committed(id: string): void {
    const commit = this.#commits.get(id)
    if (commit === undefined) throw new Error(`${id} ends a commit that did not begin`)
    const { process, at, epoch, invokedMs } = commit
    if (epoch === undefined) return
    const { name, shared } = this.#of(process, at[0])
    const { newest } = shared
    if (newest !== undefined && newest.epoch > epoch && newest.t < invokedMs && newest.process !== process)
      this.#say(
        'double-ownership',
        `a commit of ${process} to ${name} of epoch ${epoch} was taken that was sent when ${newest.process} had it in epoch ${newest.epoch}`,
      )
    shared.committed.set(epoch, Math.max(at[1], shared.committed.get(epoch) ?? 0))
  }

  #of(process: string, partition: number): { readonly name: string; readonly shared: PartitionState } {
    const name = `${this.#groupOf.get(process)} ${partition}`
    const shared = this.#shared.get(name) ?? new PartitionState()
    this.#shared.set(name, shared)
    return { name, shared }
  }

  #say(kind: Anomaly['kind'], what: string): void {
    this.#anomalies.push({ kind, what })
  }
}
