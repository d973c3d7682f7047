/**
 * Tests one client: a group member consumes while a producer writes. In a three-node cluster, the group's coordinator, which also leads a
 * partition, is killed midway and stays down until the client has finished.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type ConnectOptions, type Message, type Tidemark } from '../../../client/index.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { differenceOf } from './differences.ts'
import type { KafkaClient } from './contract.ts'
import { Program } from './program.ts'

export const STAGES = ['produce', 'fetch', 'group', 'share', 'admin'] as const
export type Stage = (typeof STAGES)[number]
/** The failure message of each stage, or undefined if it passed. Stages that the client does not support are absent. */
export type Outcomes = ReadonlyMap<Stage, string | undefined>

/** One partition per node, so that each node is a leader. */
const PARTITIONS = 3
const LINES = 600
/** The number of records that the first member reads. A second member reads the rest. */
const FIRST_MEMBER_READS = 450
const KEYS = 20
const LONG_VALUE = 100_000
/** The number of lines per chunk. Lines are sent in chunks, so that some are in flight when a node is killed. */
const PORTION = 20
const PAUSE_MS = 10

export class Drive {
  readonly #client: KafkaClient
  readonly #words: readonly string[]
  readonly #nodes: readonly NodeProcess[]
  readonly #topic: string
  readonly #outcomes = new Map<Stage, string | undefined>()
  readonly #programs: Program[] = []

  private constructor(client: KafkaClient, words: readonly string[], nodes: readonly NodeProcess[]) {
    this.#client = client
    this.#nodes = nodes
    this.#words = [...words, nodes.map(({ address }) => address).join()]
    this.#topic = client.name.replace(/\W+/g, '-')
  }

  /**
   * Runs all stages that the client supports, and returns their outcomes. `words` is the command that starts the client's program.
   * `options` are for the tidemark client that verifies the results.
   */
  static async run(
    client: KafkaClient,
    words: readonly string[],
    nodes: readonly NodeProcess[],
    options: ConnectOptions = {},
  ): Promise<Outcomes> {
    const drive = new Drive(client, words, nodes)
    const tm = await connect(
      nodes.map(({ address }) => address),
      options,
    )
    try {
      await drive.#readAndWrite(tm)
      if (client.can.includes('admin')) await drive.#runStage('admin', () => drive.#administer())
      return drive.#outcomes
    } finally {
      for (const program of drive.#programs) program.stop()
      await Promise.all(nodes.filter(({ isRunning }) => !isRunning).map((node) => node.start()))
      await tm.close()
    }
  }

  #start(...command: readonly string[]): Program {
    const program = new Program(this.#words, ...command)
    this.#programs.push(program)
    return program
  }

  /** Runs a stage and records its outcome. */
  async #runStage(stage: Stage, run: () => Promise<string | undefined>): Promise<void> {
    this.#outcomes.set(stage, await run().catch((error: unknown) => (error instanceof Error ? error.message : String(error))))
  }

  async #readAndWrite(tm: Tidemark): Promise<void> {
    const [topic, group] = [this.#topic, `${this.#topic}-readers`]
    await tm.admin.createTopic(topic, { partitions: PARTITIONS })
    const hasGroups = this.#client.can.includes('group')
    const member = hasGroups ? this.#start('group', topic, group, `${FIRST_MEMBER_READS}`) : undefined
    await this.#runStage('produce', () => this.#produce(tm, member))
    // If producing failed, write the records with tidemark's client, so that the other stages can still be tested.
    if (this.#outcomes.get('produce') !== undefined) await writeAll(tm, topic, linesOf(topic))
    const log = await logOf(tm, topic)
    await this.#runStage('fetch', async () => readingOf(log, await this.#start('fetch', topic, `${log.length}`).done()))
    if (member !== undefined) await this.#runStage('group', () => this.#resumeGroup(tm, group, log, member))
    if (this.#client.can.includes('share')) await this.#runStage('share', () => this.#share(tm, log))
    await tm.admin.deleteTopic(topic)
  }

  async #produce(tm: Tidemark, member: Program | undefined): Promise<string | undefined> {
    const lines = linesOf(this.#topic)
    const producer = this.#start('produce', this.#topic)
    for (let at = 0; at < lines.length; at += PORTION) {
      if (at === LINES / 2 && this.#nodes.length > 1) await this.#kill(tm, producer, member)
      await producer.write(lines.slice(at, at + PORTION))
      await sleep(PAUSE_MS)
    }
    await producer.done()
    return differenceOf({
      expected: lines,
      seen: (await logOf(tm, this.#topic)).map((record) => record.split('\t').slice(2).join('\t')),
      sequenceOf: (line) => line.split('\t')[0] ?? '',
      mayRepeat: this.#nodes.length > 1 && !this.#client.isIdempotent,
    })
  }

  /** Kills the group's coordinator, or a partition leader if there is no group. */
  async #kill(tm: Tidemark, producer: Program, member: Program | undefined): Promise<void> {
    await Promise.race([member?.printed(1) ?? firstRecordOf(tm, this.#topic), producer.printed(1)])
    const { partitions } = await tm.admin.describeTopic(this.#topic)
    const leader = partitions[0]?.leader ?? 1
    const victim = member === undefined ? leader : (await tm.admin.groups.describe(`${this.#topic}-readers`)).coordinatorId
    void this.#nodes[victim - 1]?.stop('SIGKILL')
  }

  /** Checks that the first member committed what it printed and left, and that a second member resumes from there. */
  async #resumeGroup(tm: Tidemark, group: string, log: readonly string[], member: Program): Promise<string | undefined> {
    const first = await member.done()
    const printed = new Map(first.map((line) => [partitionOf(line), offsetOf(line) + 1]))
    const committed = new Map((await tm.admin.groups.offsets(group)).map(({ partition, offset }) => [`${partition}`, Number(offset)]))
    for (const [partition, offset] of printed)
      if (committed.get(partition) !== offset)
        return `partition ${partition}: expected offset ${offset} to be committed, saw ${committed.get(partition) ?? 'none'}`
    const { members } = await tm.admin.groups.describe(group)
    if (members.length > 0) return `expected no members after the first has left, saw ${members.length}`
    const rest = log.filter((line) => offsetOf(line) >= (committed.get(partitionOf(line)) ?? 0))
    const second = await this.#start('group', this.#topic, group, `${rest.length}`).done()
    // A member that had to rejoin restarts at the last commit, which is the beginning, so duplicates are allowed after a failover.
    return readingOf(rest, second) ?? readingOf(log, [...first, ...second], this.#nodes.length > 1)
  }

  /**
   * Tests that the client, as a share consumer, and a tidemark worker share the jobs of one group. The worker holds its first jobs until
   * the client has received some too.
   */
  async #share(tm: Tidemark, log: readonly string[]): Promise<string | undefined> {
    const group = `${this.#topic}-sharers`
    const stop = new AbortController()
    const own: string[] = []
    let handled = Promise.withResolvers<void>()
    const member = this.#start('share', this.#topic, group)
    const work = tm.queue(this.#topic, { group }).work(
      async (job) => {
        await member.printed(1)
        own.push(lineOf(job))
        handled.resolve()
      },
      { concurrency: PARTITIONS, signal: stop.signal },
    )
    for (let count = -1; count < own.length + member.lines.length && own.length + member.lines.length < log.length;) {
      count = own.length + member.lines.length
      handled = Promise.withResolvers()
      await Promise.race([handled.promise, member.printed(member.lines.length + 1), work])
    }
    const lines = await member.done()
    stop.abort()
    await work
    if (own.length === 0 || lines.length === 0)
      return `expected both to have jobs, the client had ${lines.length}, tidemark's worker ${own.length}`
    const byPlace = (a: string, b: string): number => Number(partitionOf(a)) - Number(partitionOf(b)) || offsetOf(a) - offsetOf(b)
    return readingOf(log, [...own, ...lines].sort(byPlace))
  }

  async #administer(): Promise<string | undefined> {
    const topic = `${this.#topic}-made`
    const wanted = `${topic}\t${PARTITIONS}`
    await this.#start('create', topic, `${PARTITIONS}`).done()
    const made = await this.#start('topics').done()
    if (!made.includes(wanted)) return `expected ${JSON.stringify(wanted)} among the topics, saw ${JSON.stringify(made)}`
    await this.#start('delete', topic).done()
    const left = await this.#start('topics').done()
    return left.some((line) => line.startsWith(`${topic}\t`)) ? `expected ${topic} to be deleted, saw ${JSON.stringify(left)}` : undefined
  }
}

function linesOf(topic: string): string[] {
  const valueOf = (n: number): string => `${topic} ${n} žluťoučký 東京 🌊${n % LINES === 7 ? 'x'.repeat(LONG_VALUE) : ''}`
  return Array.from({ length: LINES }, (_, n) => `key-${n % KEYS}\t${valueOf(n)}`)
}

async function writeAll(tm: Tidemark, topic: string, lines: readonly string[]): Promise<void> {
  const producer = tm.producer()
  await Promise.all(
    lines.map((line) => {
      const [key = '', value = ''] = line.split('\t')
      return producer.send(topic, { key, value })
    }),
  )
}

/** All records of a topic in the programs' output format, sorted by partition and offset. */
async function logOf(tm: Tidemark, topic: string): Promise<string[]> {
  const records = await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))
  return records.sort((a, b) => a.partition - b.partition || Number(a.offset - b.offset)).map(lineOf)
}

function lineOf({ partition, offset, key, value }: Pick<Message<Buffer, Buffer>, 'partition' | 'offset' | 'key' | 'value'>): string {
  return `${partition}\t${offset}\t${String(key)}\t${String(value)}`
}

async function firstRecordOf(tm: Tidemark, topic: string): Promise<void> {
  for await (const _ of tm.consumer(topic, { start: 'earliest' })) return
}

function partitionOf(line: string): string {
  return line.split('\t', 1)[0] ?? ''
}

function offsetOf(line: string): number {
  return Number(line.split('\t', 2)[1])
}

function readingOf(expected: readonly string[], seen: readonly string[], mayRepeat = false): string | undefined {
  return differenceOf({ expected, seen, sequenceOf: partitionOf, mayRepeat })
}
