/**
 * Records the clients' sends and reads, and checks them for anomalies. Values are unique, so each one identifies its send.
 *
 * - Inconsistent: two values at one offset.
 * - Duplicate: one value at two offsets.
 * - Lost: an acknowledged record is missing from the final log.
 * - Phantom: a send that definitely failed is in the log.
 * - Reordered: records of one producer and key are not in send order.
 * - Skip or rewind: a reader misses an offset or receives it twice.
 */
import { Broken } from './oracles.ts'

export interface Sent {
  readonly producer: string
  readonly topic: string
  readonly key: string
  readonly value: string
  /** `open` while the send is in flight. Once the send has another outcome, it never becomes `open` again. */
  outcome: 'open' | 'ok' | 'failed' | 'indeterminate'
  /** The partition and offset at which the producer or a reader observed the record, or -1 if none has yet. */
  partition: number
  offset: number
}

export class History {
  readonly sends: Sent[] = []
  readonly #byValue = new Map<string, Sent>()
  /** The record observed at each offset, by `topic-partition`. */
  readonly #places = new Map<string, (Sent | undefined)[]>()
  /** Index of the first send that may still be in flight. */
  #firstOpen = 0
  readCount = 0

  sending(producer: string, topic: string, key: string, value: string): Sent {
    const sent: Sent = { producer, topic, key, value, outcome: 'open', partition: -1, offset: -1 }
    this.sends.push(sent)
    this.#byValue.set(value, sent)
    return sent
  }

  acknowledged(sent: Sent, partition: number, offset: number): void {
    sent.outcome = 'ok'
    this.#seen(sent, partition, offset)
  }

  /** Records that a reader received a record. */
  read(topic: string, partition: number, offset: number, value: string): void {
    this.readCount++
    const sent = this.#byValue.get(value)
    if (sent?.topic !== topic) throw new Broken(`${topic}-${partition}@${offset} has ${value}, which nobody sent there`)
    this.#seen(sent, partition, offset)
  }

  get acknowledgedCount(): number {
    return this.sends.reduce((count, { outcome }) => count + (outcome === 'ok' ? 1 : 0), 0)
  }

  get isSettled(): boolean {
    while (this.#firstOpen < this.sends.length && this.sends[this.#firstOpen]?.outcome !== 'open') this.#firstOpen++
    return this.#firstOpen === this.sends.length
  }

  /**
   * Checks a topic for lost, duplicated, reordered and phantom records. `final` contains its records at the end of the run, by partition
   * and in offset order.
   */
  checkFinal(topic: string, final: ReadonlyMap<number, readonly { readonly offset: number; readonly value: string }[]>): void {
    const places = new Map<string, string>()
    for (const [partition, records] of final) {
      for (const [at, { offset, value }] of records.entries()) {
        if (at > 0 && offset !== (records[at - 1]?.offset ?? 0) + 1)
          throw new Broken(`${topic}-${partition}: offset ${offset} follows ${records[at - 1]?.offset}`)
        const earlier = places.get(value)
        if (earlier !== undefined) throw new Broken(`${value} is there twice, at ${earlier} and ${partition}@${offset}`)
        places.set(value, `${partition}@${offset}`)
        this.read(topic, partition, offset, value)
        if (this.#byValue.get(value)?.outcome === 'failed') throw new Broken(`${value} certainly failed, and is at ${partition}@${offset}`)
      }
    }
    for (const sent of this.sends) {
      if (sent.topic !== topic || sent.outcome !== 'ok') continue
      if (places.get(sent.value) !== `${sent.partition}@${sent.offset}`)
        throw new Broken(
          `${sent.value} was acknowledged at ${sent.partition}@${sent.offset} and is ${places.get(sent.value) ?? 'not there'}`,
        )
    }
    this.#checkOrder(topic, final)
  }

  #checkOrder(topic: string, final: ReadonlyMap<number, readonly { readonly value: string }[]>): void {
    const ranks = new Map(this.sends.map(({ value }, rank) => [value, rank]))
    for (const [partition, records] of final) {
      const last = new Map<string, string>()
      for (const { value } of records) {
        const sent = this.#byValue.get(value) as Sent
        const line = `${sent.producer} ${sent.key}`
        const before = last.get(line)
        if (before !== undefined && (ranks.get(before) as number) > (ranks.get(value) as number))
          throw new Broken(`${topic}-${partition}: ${value} stands behind ${before}, which was sent later with the same key`)
        last.set(line, value)
      }
    }
  }

  #seen(sent: Sent, partition: number, offset: number): void {
    const name = `${sent.topic}-${partition}`
    let place = this.#places.get(name)
    if (place === undefined) this.#places.set(name, (place = []))
    const known = place[offset]
    if (known !== undefined && known !== sent) throw new Broken(`${name}@${offset} is ${known.value} and ${sent.value}`)
    if (sent.offset >= 0 && (sent.partition !== partition || sent.offset !== offset))
      throw new Broken(`${sent.value} is at ${sent.topic}-${sent.partition}@${sent.offset} and at ${name}@${offset}`)
    place[offset] = sent
    sent.partition = partition
    sent.offset = offset
  }
}
