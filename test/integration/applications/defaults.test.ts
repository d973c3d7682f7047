/**
 * A shop that uses no safety option and no topic setting, except for the table's cleanup policy. Its cluster grows from one node to three,
 * is stopped for a year, and loses the first node's disk. `SEED` selects another run.
 */
import { Kafka, logLevel, Partitioners, type Producer } from 'kafkajs'
import { expect, it, onTestFinished, vi } from 'vitest'
import { json, Reject, type Tidemark, topic } from '../../../client/index.ts'
import { freePort } from '../../support/node-process.ts'
import { type Chance, chanceOf } from '../../support/random.ts'
import { client, nodes, startAll, TestNode, valuesIn } from '../cluster-support.ts'

const SEEDS = process.env['SEED'] === undefined ? [1, 2] : [Number(process.env['SEED'])]
const YEAR_MS = 365 * 86_400_000
const CUSTOMERS = 12
/** A number cannot represent these ids, so the checks also notice rounding. */
const FIRST_ID = 2n ** 62n + 1n

const codecs = { key: 'string', value: json<{ id: bigint }>() } as const
const [Orders, Ledger, Invoices] = [topic('orders', codecs), topic('ledger', codecs), topic('invoices', codecs)]
const Addresses = topic('addresses', { key: 'string', value: 'string' })

interface Delivery {
  readonly key: string | null
  readonly value: { readonly id: bigint } | null
  readonly partition: number
  readonly offset: bigint
}

/** The orders that one reader has processed. A redelivery has the same position, whereas a second copy has another one. */
class Reader {
  readonly deliveries: Delivery[] = []
  readonly handle = ({ key, value, partition, offset }: Delivery): void => void this.deliveries.push({ key, value, partition, offset })

  /** One id for each distinct record, in ascending order. */
  get ids(): string[] {
    const records = new Map(this.deliveries.map(({ partition, offset, value }) => [`${partition}/${offset}`, `${value?.id}`]))
    return [...records.values()].sort()
  }
}

class Shop {
  /** The ids of the acknowledged orders. */
  readonly ids: string[] = []
  readonly addresses = new Map<string, string>()
  /** The orders whose mail fails until `isMailRepaired` is set. */
  readonly undeliverable = new Set<string>()
  isMailRepaired = false
  readonly readers = { billing: new Reader(), mailers: new Reader(), search: new Reader(), accounts: new Reader() }
  readonly monthly = new Reader()
  readonly #tm: Tidemark
  readonly #entry: TestNode
  readonly #chance: Chance

  constructor(tm: Tidemark, entry: TestNode, chance: Chance) {
    this.#tm = tm
    this.#entry = entry
    this.#chance = chance
  }

  /** Writes orders and addresses with the library and the Kafka producer, and adds an invoice job for each order. */
  async sell(): Promise<void> {
    const kafka = await connectKafka(this.#entry)
    for (let count = 20 + this.#chance() * 20; count > 0; count--) {
      const key = `customer-${Math.floor(this.#chance() * CUSTOMERS)}`
      const id = FIRST_ID + BigInt(this.ids.length)
      const address = this.#chance() < 0.3 ? null : `street ${id}`
      if (this.ids.length === 0 || this.#chance() < 0.2) this.undeliverable.add(`${id}`)
      if (this.#chance() < 0.5) {
        await this.#tm.producer().send(Orders, { key, value: { id } })
        await this.#tm.producer().send(Addresses, { key, value: address })
      } else {
        await kafka.send({ topic: Orders.name, messages: [{ key, value: `{"id":${id}}` }] })
        await kafka.send({ topic: Addresses.name, messages: [{ key, value: address }] })
      }
      await this.#tm.queue(Invoices, { group: 'printers' }).add({ id })
      this.ids.push(`${id}`)
      if (address === null) this.addresses.delete(key)
      else this.addresses.set(key, address)
    }
  }

  /** Runs two queues and two consumer groups during `work`, and until they have processed every order. */
  async operate(work: () => Promise<unknown>): Promise<void> {
    const { billing, mailers, search, accounts } = this.readers
    const stop = new AbortController()
    const { signal } = stop
    const mail = (job: Delivery): void => {
      if (!this.isMailRepaired && this.undeliverable.has(`${job.value?.id}`)) throw new Reject('the mail server is down')
      mailers.handle(job)
    }
    const running = Promise.all([
      this.#tm.queue(Orders, { group: 'billing' }).work(billing.handle, { signal }),
      this.#tm.queue(Orders, { group: 'mailers' }).work(mail, { signal, onError() {} }),
      this.#tm.consumer(Orders, { group: 'search', start: 'earliest' }).run(search.handle, { signal }),
      this.#tm.consumer(Ledger, { group: 'accounts', start: 'earliest' }).run(accounts.handle, { signal }),
    ])
    await Promise.race([running, work().then(() => this.#expectProcessed())])
    stop.abort()
    await running
  }

  async #expectProcessed(): Promise<void> {
    const unmailed = this.isMailRepaired ? new Set() : this.undeliverable
    for (const [name, reader] of Object.entries(this.readers)) {
      const expected = name === 'mailers' ? this.ids.filter((id) => !unmailed.has(id)) : this.ids
      await expect.poll(() => reader.ids, { message: name }).toEqual(expected)
    }
    const letters = () => this.#tm.admin.queues.deadLetters.list({ topic: Orders.name, group: 'mailers' })
    await expect.poll(async () => (await letters()).count).toBe(unmailed.size)
  }

  /** Runs the monthly consumer, which must receive exactly the orders since its last run. */
  async report(): Promise<void> {
    const consumer = this.#tm.consumer(Orders, { group: 'monthly', start: 'earliest' })
    const running = consumer.run(this.monthly.handle)
    await Promise.race([running, vi.waitUntil(() => this.monthly.ids.length >= this.ids.length, 50_000)])
    await consumer.close()
    await running
    expect(this.monthly.deliveries.map(({ value }) => `${value?.id}`).sort()).toEqual(this.ids)
  }
}

async function createNodes(): Promise<[TestNode, TestNode, TestNode]> {
  const ports = await Promise.all([1, 2, 3].map(() => freePort()))
  const others = (own: number) => ports.filter((port) => port !== own).map((port) => ({ host: '127.0.0.1', port }))
  const created = ports.map((port, at) => new TestNode(at + 1, port, { join: others(port) }))
  // Retention and the expiry of offsets then run every second instead of once or twice a minute.
  for (const node of created) node.intervalMaxMs = 1000
  nodes.push(...created)
  return created as [TestNode, TestNode, TestNode]
}

/** Idempotence is the default of Kafka's own producer. Without it, KafkaJS writes a record again if its leader moves before the response. */
async function connectKafka({ address }: TestNode): Promise<Producer> {
  const kafka = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING })
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, idempotent: true })
  await producer.connect()
  onTestFinished(() => producer.disconnect())
  return producer
}

async function expectThreeReplicas({ admin }: Tidemark): Promise<void> {
  const incomplete = async (): Promise<string[]> =>
    (await admin.listTopics()).filter(({ partitions }) => partitions.some(({ isr }) => isr.length < 3)).map(({ name }) => name)
  await expect.poll(incomplete).toEqual([])
  await expect.poll(async () => (await admin.cluster.describeQuorum()).members.filter(({ voter }) => voter).length).toBe(3)
}

/** Stops the cluster for a year. Resolves when retention has emptied a topic that nothing holds. */
async function skipYear(tm: Tidemark, cluster: readonly TestNode[]): Promise<void> {
  await tm.admin.createTopic('unread', { partitions: 3 })
  for (const partition of [0, 1, 2]) await tm.producer().send('unread', { partition, value: '1' })
  await Promise.all(cluster.map((node) => node.stop()))
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + YEAR_MS, shouldAdvanceTime: true })
  onTestFinished(() => void vi.useRealTimers())
  await startAll(cluster)
  await expect.poll(() => valuesIn(tm, 'unread')).toEqual([])
  await expectThreeReplicas(tm)
}

async function replaceDisk(tm: Tidemark, node: TestNode): Promise<void> {
  await node.stop()
  node.wipe()
  await node.start()
  await expectThreeReplicas(tm)
}

it.each(SEEDS)('loses, skips and misdirects nothing with default settings (seed %i)', async (seed) => {
  const cluster = await createNodes()
  const [first, ...added] = cluster
  const joining = first.settings
  first.settings = {}
  await first.start()
  const tm = await client(first)
  for (const name of [Orders, Ledger, Invoices]) await tm.admin.createTopic(name, { partitions: 6 })
  await tm.admin.createTopic(Addresses, { partitions: 6, configs: { 'cleanup.policy': 'compact' } })
  await tm.admin.routes.create('to-ledger', { from: Orders, to: Ledger })
  const shop = new Shop(tm, first, chanceOf(seed))

  await shop.operate(async () => {
    await shop.sell()
    await first.stop()
    first.settings = joining
    await first.start()
    await Promise.all([shop.sell(), startAll(added)])
    await expectThreeReplicas(tm)
  })
  await shop.report()

  // These orders wait for their workers and the route, as do all invoices and dead letters.
  await tm.admin.routes.pause('to-ledger')
  await shop.sell()
  const faults = [() => skipYear(tm, cluster), () => replaceDisk(tm, first)]
  for (const fault of seed % 2 === 0 ? faults : faults.toReversed()) {
    await fault()
    await shop.sell()
  }

  await shop.report()
  await shop.operate(() => tm.admin.routes.resume('to-ledger'))
  shop.isMailRepaired = true
  await shop.operate(async () => {
    await tm.admin.queues.deadLetters.redrive({ topic: Orders.name, group: 'mailers' })
    // A reader that has received these orders has also passed the redriven copies.
    await shop.sell()
  })
  await shop.report()

  const printers = new Reader()
  const stop = new AbortController()
  const printing = tm.queue(Invoices, { group: 'printers' }).work(printers.handle, { signal: stop.signal })
  await expect.poll(() => printers.ids).toEqual(shop.ids)
  stop.abort()
  await printing
  expect(new Map(await tm.table(Addresses))).toEqual(shop.addresses)
  for (const [key, orders] of Map.groupBy(shop.monthly.deliveries, ({ key }) => key)) {
    const ids = orders.map(({ value }) => `${value?.id}`)
    expect(ids, `order of ${key}`).toEqual(ids.toSorted())
    expect(new Set(orders.map(({ partition }) => partition)).size, `partitions of ${key}`).toBe(1)
  }
})
