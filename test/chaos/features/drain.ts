/** Ends the workloads of `--all-features`: stops the writer, waits for the cluster to finish its work, and does the final reads. */
import { type Message, sqliteOutbox } from '../../../client/index.ts'
import { HistoryFile, type Happened, type Seen } from '../history.ts'
import { until, withRetries, type World } from '../world.ts'
import { historyNameOf, type RouteCopy, type RouteInput, type Workload } from './history.ts'
import { openLedger } from './ledger-client.ts'
import { outcomeOf } from './result-client.ts'
import { flowOf } from './run-client.ts'
import {
  AMQP_QUEUE,
  COUNTED_TOPIC,
  DELAYED_TOPIC,
  JOBS_QUEUE,
  JOBS_TOPIC,
  LEDGER_TOPIC,
  ROUTES,
  SCHEDULE,
  SCHEDULE_TOPIC,
  SHIPPED_TOPIC,
  TABLE_END_KEYS,
  TABLE_TOPIC,
  TIERED_TOPIC,
} from './topics.ts'
import { runTimeOf, valueOf } from './workload.ts'

const STATUS_CONCURRENCY = 32

type RawMessage = Message<Buffer, Buffer>

/** Never rejects. `sourcesEnded` resolves when the other workloads have stopped writing to the sources of the routes. */
export async function finishFeatures(world: World, sourcesEnded: Promise<unknown> | undefined, patienceMs: number): Promise<void> {
  await Promise.all(world.clientsOf('feature-writer').map((client) => client.stop('SIGTERM')))
  const drain = new Drain(world, patienceMs)
  await Promise.all([
    recordFinal(world, 'archive', () => drain.log(TIERED_TOPIC, valueOf)),
    recordFinal(world, 'routes', () => Promise.resolve(sourcesEnded).then(() => drain.routes())),
    recordFinal(world, 'delays', () => drain.delays()),
    recordFinal(world, 'schedule', () => drain.schedule()),
    recordFinal(world, 'results', () => drain.results()),
    recordFinal(world, 'workflows', () => drain.runs()),
    recordFinal(world, 'ledger', () => drain.ledger()),
    recordFinal(world, 'table', () => drain.table()),
    recordFinal(world, 'amqp', () => drain.amqp()),
  ])
}

/** Writes the entries that `read` returns to the history. Records a failure as a stall. */
export async function recordFinal(
  world: World,
  workload: Workload,
  read: () => Promise<readonly Happened[]>,
  name = 'final',
): Promise<void> {
  const history = new HistoryFile(world.histories, historyNameOf(workload, `${name}.1`))
  try {
    for (const entry of await read()) history.write(entry)
  } catch (error) {
    world.nemesis.write({ op: 'not whole', what: `the ${name} step of the ${workload} workload failed: ${String(error)}` })
  } finally {
    history.close()
  }
}

class Drain {
  readonly #world: World
  readonly #patienceMs: number

  constructor(world: World, patienceMs: number) {
    this.#world = world
    this.#patienceMs = patienceMs
  }

  async log(topic: string, textOf: (message: RawMessage) => string): Promise<Happened[]> {
    const records = await this.#read(topic, (message) => ({
      partition: message.partition,
      seen: [Number(message.offset), textOf(message)] as Seen,
    }))
    const partitions = Map.groupBy(records, ({ partition }) => partition)
    return Array.from(partitions, ([partition, own]) => ({ op: 'final', partition, records: own.map(({ seen }) => seen) }))
  }

  async routes(): Promise<Happened[]> {
    const entries: Happened[] = []
    for (const { name, from, to, keyPrefix } of ROUTES) {
      await this.#waitUntil(`route ${name} has no lag`, async () => (await this.#world.admin.admin.routes.describe(name)).lag === 0)
      await this.#waitUntilStable(to)
      const inputs = await this.#read(
        from,
        (message): RouteInput => [
          `${from}/${message.partition}/${message.offset}`,
          valueOf(message),
          String(message.key).startsWith(keyPrefix),
        ],
      )
      const copies = await this.#read(
        to,
        (message): RouteCopy => [String(message.headers.get('tidemark-route-origin')), valueOf(message), message.partition],
      )
      entries.push({ op: 'routed', route: name, inputs, copies })
    }
    return entries
  }

  async delays(): Promise<Happened[]> {
    await this.#waitUntilDelivered(DELAYED_TOPIC)
    return this.log(DELAYED_TOPIC, valueOf)
  }

  async schedule(): Promise<Happened[]> {
    const { schedules } = this.#world.admin.admin
    const healedMs = Date.now()
    await this.#waitUntil('the schedule runs again', async () => (await schedules.list()).some(({ last = 0 }) => last >= healedMs))
    await withRetries(() => schedules.pause(SCHEDULE), this.#patienceMs)
    await this.#waitUntilDelivered(SCHEDULE_TOPIC)
    return this.log(SCHEDULE_TOPIC, runTimeOf)
  }

  async results(): Promise<Happened[]> {
    await this.#waitUntil('all jobs are finished', () => this.#world.isWorkedOff(JOBS_TOPIC, JOBS_QUEUE.group))
    const queue = this.#world.admin.queue(JOBS_TOPIC, JOBS_QUEUE)
    const jobs = (await this.#read(JOBS_TOPIC, ({ partition, offset }) => ({ partition, offset: Number(offset) }))).values()
    const entries: Happened[] = []
    const requestStatuses = async (): Promise<void> => {
      for (const job of jobs)
        entries.push(outcomeOf([job.partition, job.offset], await withRetries(() => queue.status(job), this.#patienceMs)))
    }
    await Promise.all(Array.from({ length: STATUS_CONCURRENCY }, requestStatuses))
    return entries
  }

  async runs(): Promise<Happened[]> {
    const flow = flowOf(this.#world.admin)
    await this.#waitUntil(
      'all runs have finished',
      async () => (await flow.list({ state: ['waiting', 'running', 'suspended'] }).next()).done === true,
    )
    await this.#waitUntilStable(SHIPPED_TOPIC)
    const completed = await withRetries(() => Array.fromAsync(flow.list({ state: 'completed' })), this.#patienceMs)
    const results = completed.map(
      async ({ id }): Promise<Happened> => ({ op: 'run', type: 'completed', run: id, result: await flow.result(id) }),
    )
    const records = await this.#read(
      SHIPPED_TOPIC,
      (one): Happened => ({ op: 'run', type: 'announced', run: String(one.key), result: valueOf(one) }),
    )
    const failed = await withRetries(() => Array.fromAsync(flow.list({ state: 'failed' })), this.#patienceMs)
    const errors = failed.map(({ id, reason }): Happened => ({ op: 'error', error: 'JOB_FAILED', why: `run ${id}: ${reason}` }))
    return [...(await Promise.all(results)), ...records, ...errors]
  }

  async ledger(): Promise<Happened[]> {
    using db = openLedger(this.#world.histories)
    const accounts = new Map(Array.from(db.prepare('SELECT * FROM accounts').all(), ({ key, entries }) => [String(key), Number(entries)]))
    const read = (topic: string) => this.#read(topic, (one) => ({ key: String(one.key), value: JSON.parse(valueOf(one)) }))
    await this.#waitUntil('the outbox is empty', async () => (await sqliteOutbox(db).status()).waiting === 0)
    await this.#waitUntilStable(LEDGER_TOPIC)
    const published = await read(LEDGER_TOPIC)
    await this.#waitUntil('the processor has caught up', async () => (await read(COUNTED_TOPIC)).length >= published.length)
    await this.#waitUntilStable(COUNTED_TOPIC)
    const counted = await read(COUNTED_TOPIC)
    return Array.from(new Set([...accounts.keys(), ...published.map(({ key }) => key)]), (key) => {
      const valuesOf = (records: typeof counted) => records.filter((one) => one.key === key).map(({ value }) => value)
      return { op: 'ledger', key, entries: accounts.get(key) ?? 0, published: valuesOf(published), counted: valuesOf(counted) }
    })
  }

  async table(): Promise<Happened[]> {
    const ends = TABLE_END_KEYS.map((key, partition) => ({ key, partition, value: 'end' }))
    await this.#world.admin.producer().send(TABLE_TOPIC, ends)
    const latest = new Map(await this.#read(TABLE_TOPIC, ({ key, value }) => [String(key), value] as const))
    const contents = [...latest].flatMap(([key, value]) => (value === null ? [] : [[key, String(value)] as const]))
    return [{ op: 'table', source: 'log', contents: Object.fromEntries(contents) }]
  }

  async amqp(): Promise<Happened[]> {
    await this.#waitUntil('the AMQP queue is empty', () => this.#world.isWorkedOff(AMQP_QUEUE, `amqp.${AMQP_QUEUE}`))
    const records = await this.#read(AMQP_QUEUE, (one) => [valueOf(one), one.headers.get('x-first-death-reason') !== undefined] as const)
    const valuesOf = (wanted: boolean): string[] => records.flatMap(([value, isDeadLetter]) => (isDeadLetter === wanted ? value : []))
    return [{ op: 'enqueued', messages: valuesOf(false), deadLetters: valuesOf(true) }]
  }

  #waitUntilStable(topic: string): Promise<void> {
    return this.#waitUntil(`${topic} has no open transaction`, async () =>
      (await this.#world.admin.admin.offsets(topic)).every(
        ({ highWatermark, lastStableOffset = highWatermark }) => lastStableOffset === highWatermark,
      ),
    )
  }

  #waitUntilDelivered(topic: string): Promise<void> {
    return this.#waitUntil(`all delayed records of ${topic} are delivered`, async () => {
      const { waiting, due } = await this.#world.admin.admin.delayed.count(topic)
      return waiting + due === 0
    })
  }

  /** Records a timeout as a stall, and continues, so that the checker also reports what is missing. */
  async #waitUntil(condition: string, isTrue: () => Promise<boolean>): Promise<void> {
    if (!(await until(isTrue, this.#patienceMs)))
      this.#world.nemesis.write({ op: 'not whole', what: `timed out waiting until ${condition}` })
  }

  #read<T>(topic: string, convert: (message: RawMessage) => T): Promise<T[]> {
    const read = (): Promise<T[]> => Array.fromAsync(this.#world.admin.consumer(topic, { start: 'earliest', end: 'now' }), convert)
    return withRetries(read, this.#patienceMs)
  }
}
