/**
 * Runs a workload against a real node until a power cut, and tracks the acknowledged writes: records, the latest value of each key of a
 * compacted topic, topic creations and deletions, and committed offsets. After the restart, `check` reports missing writes. Any data that
 * `check` finds must also survive all later power cuts.
 */
import { connect, type Durability, type Producer, type Tidemark } from '../../client/index.ts'

const ORDERS = 'orders'
const PARTITIONS = 4
const LATEST = 'latest'
const KEYS = 200
const GROUP = 'readers'
/** Number of concurrent sends. */
const WINDOW = 48
const VALUE_BYTES_MAX = 4000

export class NodeAtWork {
  readonly #address: string
  /** Number of records sent so far, which is also the number of the latest record. */
  #sent = 0
  /** The number of the record expected at each position of the topic `orders`, by partition and offset. */
  readonly #orders: readonly number[][] = Array.from({ length: PARTITIONS }, () => [])
  readonly #latest = new Map<string, number>()
  /** Whether each topic exists. A topic is absent from the map while its creation or deletion is in flight. */
  readonly #topics = new Map<string, boolean>()
  #topicCount = 0
  #committed = 0n

  constructor(address: string) {
    this.#address = address
  }

  /** Number of records in the topic `orders` that were acknowledged or read. */
  get recordCount(): number {
    return this.#orders.reduce((sum, partition) => sum + partition.filter(Boolean).length, 0)
  }

  async prepare(durability: Durability): Promise<void> {
    const tm = await connect(this.#address)
    const configs = { durability, 'segment.bytes': '1MiB' }
    await tm.admin.createTopic(ORDERS, { partitions: PARTITIONS, configs })
    const compaction = { 'cleanup.policy': 'compact', 'segment.bytes': '64KiB', 'min.cleanable.dirty.ratio': '0.1' }
    await tm.admin.createTopic(LATEST, { partitions: 1, configs: { ...configs, ...compaction } })
    await tm.close()
  }

  /** Runs the workload until the promise `until` settles, then calls `powerGoes` to cut the power. Later acknowledgements are ignored. */
  async work(until: Promise<unknown>, powerGoes: () => void): Promise<void> {
    const tm = await connect(this.#address)
    const producer = tm.producer()
    const state = { isOver: false }
    const tasks = [
      ...Array.from({ length: WINDOW }, () => this.#sendMany(producer, state)),
      this.#changeTopics(tm, state),
      this.#commit(tm, state),
    ]
    try {
      await Promise.race([until, Promise.all(tasks)])
      // The power cut is synchronous, so no acknowledgement can be recorded during or after it.
      powerGoes()
    } finally {
      state.isOver = true
      await Promise.allSettled(tasks)
      await tm.close()
    }
  }

  async #sendMany(producer: Producer, state: { readonly isOver: boolean }): Promise<void> {
    while (!state.isOver) {
      const number = ++this.#sent
      const key = `key ${number % KEYS}`
      const isOrder = number % 4 !== 0
      const { partition, offset } = await producer.send(isOrder ? ORDERS : LATEST, { key, value: valueOf(number) })
      if (state.isOver) return
      if (isOrder) (this.#orders[partition] as number[])[Number(offset)] = number
      else this.#latest.set(key, Math.max(number, this.#latest.get(key) ?? 0))
    }
  }

  async #changeTopics(tm: Tidemark, state: { readonly isOver: boolean }): Promise<void> {
    while (!state.isOver) {
      const name = `passing-${++this.#topicCount}`
      await tm.admin.createTopic(name, { partitions: 1 })
      if (state.isOver) return
      this.#topics.set(name, true)
      const old = `passing-${this.#topicCount - 4}`
      if (this.#topics.get(old) !== true) continue
      // Until the response arrives, the topic may or may not exist.
      this.#topics.delete(old)
      await tm.admin.deleteTopic(old)
      if (!state.isOver) this.#topics.set(old, false)
    }
  }

  async #commit(tm: Tidemark, state: { readonly isOver: boolean }): Promise<void> {
    while (!state.isOver) {
      const offset = BigInt(this.#orders[0]?.length ?? 0)
      const [result] = await tm.admin.groups.resetOffsets(GROUP, { offsets: [{ topic: ORDERS, partition: 0, offset }] })
      if (!state.isOver && result !== undefined) this.#committed = result.offset
    }
  }

  /** Reports acknowledged writes that are missing, and records that were never sent. The node must be running again. */
  async check(): Promise<string[]> {
    const tm = await connect(this.#address)
    try {
      return [...(await this.#checkOrders(tm)), ...(await this.#checkLatest(tm)), ...(await this.#checkRest(tm))]
    } finally {
      await tm.close()
    }
  }

  async #checkOrders(tm: Tidemark): Promise<string[]> {
    const problems: string[] = []
    const found: number[][] = this.#orders.map(() => [])
    const known = new Set<number>()
    for await (const { partition, offset, raw } of tm.consumer(ORDERS, { start: 'earliest', end: 'now' })) {
      const at = `partition ${partition}, offset ${offset}`
      const number = numberOf(raw)
      if (number === undefined || number > this.#sent) problems.push(`${at}: a record that nobody sent`)
      else if (known.has(number)) problems.push(`${at}: record ${number} is there twice`)
      if (found[partition]?.length !== Number(offset)) problems.push(`${at}: the one before is missing`)
      known.add(number ?? 0)
      ;(found[partition] as number[])[Number(offset)] = number ?? 0
    }
    for (const [partition, numbers] of this.#orders.entries()) {
      numbers.forEach((number, offset) => {
        const there = found[partition]?.[offset]
        if (there !== number) problems.push(`partition ${partition}, offset ${offset}: ${there ?? 'nothing'} instead of record ${number}`)
      })
      numbers.splice(0, Infinity, ...(found[partition] ?? []))
    }
    return problems
  }

  async #checkLatest(tm: Tidemark): Promise<string[]> {
    const found = new Map<string, number>()
    for await (const { rawKey, raw } of tm.consumer(LATEST, { start: 'earliest', end: 'now' }))
      found.set(String(rawKey), numberOf(raw) ?? Number.NaN)
    const lost = [...this.#latest].filter(([key, number]) => !((found.get(key) ?? 0) >= number))
    for (const [key, number] of found) this.#latest.set(key, number)
    return lost.map(([key, number]) => `${key}: ${found.get(key) ?? 'nothing'} instead of record ${number} or a newer one`)
  }

  async #checkRest(tm: Tidemark): Promise<string[]> {
    const names = new Set((await tm.admin.listTopics()).map(({ name }) => name))
    const wrong = [...this.#topics].filter(([name, isThere]) => names.has(name) !== isThere)
    const problems = wrong.map(([name, isThere]) => `topic ${name} ${isThere ? 'is lost' : 'is back'}`)
    const committed = (await tm.admin.groups.offsets(GROUP))[0]?.offset ?? 0n
    if (committed < this.#committed) problems.push(`group: offset ${committed} instead of ${this.#committed}`)
    this.#committed = committed
    return problems
  }
}

/** Builds the value of a record: its number, repeated to a length that is derived from the number. */
function valueOf(number: number): Buffer {
  const text = `${number}.`
  return Buffer.alloc(Math.max(text.length, (Math.imul(number, 0x9e3779b1) >>> 0) % VALUE_BYTES_MAX), text)
}

/** Extracts the record number from a record's value. Returns undefined if the value is corrupt. */
function numberOf(value: Buffer | null): number | undefined {
  const number = Number.parseInt(value?.toString('latin1', 0, 20) ?? '')
  return value !== null && number > 0 && value.equals(valueOf(number)) ? number : undefined
}
